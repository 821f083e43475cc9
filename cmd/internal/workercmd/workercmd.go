// Package workercmd is the dpt-worker program. It is a package of its own because dpt-coord
// contains it too: with --local it starts its workers from its own executable.
package workercmd

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/device"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/download"
	"github.com/dptune/dpt/internal/metrics"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker"
)

// New returns the dpt-worker command.
func New() *cli.Command {
	cmd := newCommand()
	run := cmd.Run
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		err := run(ctx, std)
		// Leaving the job on a signal is a successful shutdown.
		if _, stopped := errors.AsType[*cli.Interrupted](err); stopped {
			_, err = fmt.Fprintf(std.Err, "%s: %v\n", name, err)
		}
		return err
	}
	return cmd
}

// MainIfSubprocess runs a worker and exits if package localworkers started this process. Such a
// worker exits with an error on a signal, so that its parent restarts it.
func MainIfSubprocess() {
	if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
		cmd := newCommand()
		cmd.CommandLineOnly = true
		cli.Main(cmd, os.Args[2:])
	}
}

const name = "dpt-worker"

func newCommand() *cli.Command {
	var (
		coord     = []string{"127.0.0.1:7070"}
		listen    string
		advertise string
		id        string
		modelDir  string
		cacheDir  = defaultCache()
		cacheGB   = 50.0
		security  flags.TLS
		monitor   flags.HTTP
		engine    device.Flags
		log       = cli.DefaultLog()
	)
	cmd := cli.NewCommand(name, "[flags]",
		"Runs one worker of a training job: it joins the coordinator, loads the frozen backbone that the job names, "+
			"and computes gradients until the job is finished. It needs nothing but the coordinator's address: the "+
			"backbone comes from there, and stays in a cache. A worker holds no data and no state: you may stop and "+
			"start it at any time. It keeps trying while it cannot reach the coordinator or resolve a name.")
	cmd.Short = "Run a training worker"
	cmd.Engines = model.Engines()
	g := cmd.Group("Cluster")
	g.Strings(&coord, "coord", "`ADDRESS,...` of the coordinator's replicas, or one name that stands for all of them",
		cli.HostPort)
	g.String(&listen, "listen", "`ADDRESS` for the ring's streams; port 0 picks a free one", cli.HostPort).
		DefaultText("127.0.0.1:0, or every interface for a coordinator elsewhere")
	g.String(&advertise, "advertise", "`ADDRESS` under which the other workers reach this one", cli.HostPort).
		DefaultText("the one listened on")
	g.String(&id, "id", "`NAME` of this worker, unique in the job", cli.NotEmpty).
		DefaultText("host, process and a random number")
	security.Bind(cmd.Group("Security"))
	monitor.Bind(cmd.Group("Monitoring"))
	g = cmd.Group("Backbone")
	g.String(&modelDir, "model", "`DIR` of the backbone on this machine").
		DefaultText("where the coordinator has it, or a copy from there")
	g.String(&cacheDir, "cache", "`DIR` for copies of backbones, which the workers of a machine share", cli.NotEmpty).
		DefaultText("dpt/models in the user's cache directory")
	g.Float(&cacheGB, "cache-size", "most `GB` of copies; those used least recently go first", cli.MoreThan(0.0))
	engine.Bind(cmd.Group("Engine"))
	log.Bind(cmd.Group("Logging"))
	cmd.Examples = []cli.Example{
		{Text: "A worker on the coordinator's machine:", Command: name + " --coord 127.0.0.1:7070"},
		{Text: "A worker on another machine:", Command: name + " --coord trainer:7070 " +
			"--tls-cert w1.pem --tls-key w1-key.pem --tls-ca ca.pem"},
	}
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		options, err := engine.Options(cmd)
		if err != nil {
			return err
		}
		if id == "" {
			if id, err = newID(); err != nil {
				return err
			}
		}
		coordLocal := true
		for _, addr := range coord {
			coordLocal = coordLocal && cli.Loopback(addr)
		}
		if listen == "" {
			listen = "127.0.0.1:0"
			if !coordLocal {
				listen = ":0"
			}
		}
		var reached []flags.Address
		for _, addr := range coord {
			reached = append(reached, flags.Address{Flag: "coord", Addr: addr})
		}
		if err := security.Check(cmd, append(reached, flags.Address{Flag: "listen", Addr: listen})...); err != nil {
			return err
		}
		if err := monitor.Check(cmd, &security); err != nil {
			return err
		}
		logger := log.Logger(std.Err)
		secure, err := security.Open(logger)
		if err != nil {
			return err
		}
		port, err := monitor.Open("dpt-worker", secure, &security, logger)
		if err != nil {
			return err
		}
		defer port.Close()
		var observer worker.Observer
		if port != nil {
			w := metrics.NewWorker()
			port.Register(w)
			port.AddCheck("worker", w.Ready)
			observer = w
		}
		listener, err := net.Listen("tcp", listen)
		if err != nil {
			return fmt.Errorf("--listen %s: %w", listen, err)
		}
		own := ownAddress{logger: logger}
		if advertise == "" {
			if advertise, err = own.findAddr(ctx, listener.Addr(), coord); err != nil {
				listener.Close()
				return err
			}
		}
		if host, _, err := net.SplitHostPort(advertise); err == nil {
			if err := secure.Toward(auth.Worker).CheckHost(host); err != nil {
				listener.Close()
				return fmt.Errorf("%w; --advertise gives another address", err)
			}
		}
		if err := own.awaitName(ctx, advertise); err != nil {
			listener.Close()
			return err
		}
		err = worker.Run(ctx, worker.Config{
			Coordinators: coord, ID: id, Listener: listener, Advertise: advertise, Model: modelDir,
			Cache:   &download.Cache{Dir: cacheDir, Max: int64(cacheGB * 1e9), Logger: logger},
			Options: options, Version: cli.Version(), Logger: logger, Observer: observer,
			Credentials: worker.Credentials{
				Coordinator: secure.Toward(auth.Replica).ClientCredentials("the coordinator", false),
				RingServer:  secure.Only(auth.Worker).ServerCredentials("the ring"),
				RingClient:  secure.Toward(auth.Worker).ClientCredentials("the ring neighbour", true),
			},
		})
		var stopped *cli.Interrupted
		if errors.As(err, &stopped) {
			return fmt.Errorf("left the job (%w); start it again to rejoin: %s --coord %s",
				err, name, strings.Join(coord, ","))
		}
		if _, final := errors.AsType[*worker.FinalError](err); final {
			return cli.Final(err)
		}
		return err
	}
	return cmd
}

// defaultCache is the user's cache directory, or one among the temporary files where a user has no
// home, as in a container.
func defaultCache() string {
	dir, err := os.UserCacheDir()
	if err != nil {
		dir = os.TempDir()
	}
	return filepath.Join(dir, "dpt", "models")
}

func newID() (string, error) {
	host, err := os.Hostname()
	if err != nil {
		host = "worker"
	}
	var nonce [3]byte
	if _, err := rand.Read(nonce[:]); err != nil {
		return "", fmt.Errorf("name this worker: %w", err)
	}
	return fmt.Sprintf("%s-%d-%s", host, os.Getpid(), hex.EncodeToString(nonce[:])), nil
}
