package commands

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"io"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/metrics"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/internal/clock"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/worker"
)

// MainIfSubprocess runs a worker and exits if package localworkers started this process.
func MainIfSubprocess() {
	if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
		cmd := Worker()
		cmd.CommandLineOnly = true
		cli.Main(cmd, os.Args[2:])
	}
}

const workerProgram = "dpt-worker"

type workerOptions struct {
	coord             []string
	endpoints         *endpoints.Set // endpoints holds coord and the addresses learned from it.
	listen, advertise string
	id                string
	model, cacheDir   string
	stay              bool
	waitTimeout       time.Duration
	waiting           *clock.Timer // waiting limits the waits before worker.Run.
	device            startingDevice
	member            *auth.Member // member is nil without a token.
	joined            atomic.Bool  // joined is set once a coordinator has admitted the worker.
	cacheGB           float64
	security          security.Flags
	monitor           flags.HTTP
	engine            flags.Device
	log               cli.Log
}

// Worker returns the dpt-worker command.
func Worker() *cli.Command {
	f := workerOptions{coord: []string{"127.0.0.1:7070"}, cacheGB: 50, log: cli.DefaultLog()}
	cmd := cli.NewCommand(workerProgram, "[flags]",
		"Join a coordinator and compute gradients until its job finishes. Use the command that the "+
			"coordinator prints. The backbone is downloaded from it and cached if necessary. Workers can be stopped "+
			"and restarted at any time, and retry while the coordinator is unreachable.")
	cmd.Service = true
	cmd.Short = "Run a training worker"
	cmd.Common = []string{"coord", "token", "gpu", "cpu", "dtype", "threads", "listen", "advertise", "stay"}
	cmd.Engines = model.Engines()
	g := cmd.Group("Cluster")
	g.Strings(&f.coord, "coord", "connect to any of the coordinator replicas at `ADDRESS,...`; the worker learns the "+
		"others", cli.HostPort)
	f.security.BindToken(cmd, g, "join with the `TOKEN` that dpt-coord or dpt token printed")
	g.String(&f.listen, "listen", "listen for all-reduce traffic on `ADDRESS`; port 0 picks a free port", cli.HostPort).
		DefaultText("127.0.0.1:0, or all interfaces for a remote coordinator")
	g.String(&f.advertise, "advertise", "advertise `ADDRESS` to the other workers", cli.HostPort).
		DefaultText("the listen address")
	g.String(&f.id, "id", "identify this worker by the unique `NAME`", cli.NotEmpty).
		DefaultText("host name, PID and a random suffix")
	g.Bool(&f.stay, "stay", "wait for the next job at the same address when this one ends, instead of exiting")
	g.Duration(&f.waitTimeout, "wait-timeout", "exit after this long without progress of a job",
		cli.AtLeast(time.Duration(0))).DefaultText("no limit")
	f.security.BindTLS(cmd.Group("Security"))
	f.security.BindRoleless(cmd.Group("Security"))
	f.monitor.Bind(cmd.Group("Monitoring"))
	g = cmd.Group("Backbone")
	g.String(&f.model, "model", "load "+flags.ModelUsage).
		DefaultText("the coordinator's path, or a copy downloaded from it")
	g.String(&f.cacheDir, "cache", "cache downloaded backbones in `DIR`, which workers may share", cli.NotEmpty).
		DefaultText("dpt/models in the user's cache directory")
	g.Float(&f.cacheGB, "cache-size", "limit the cache to `GB`, evicting the least recently used models",
		cli.MoreThan(0.0))
	f.engine.BindWorker(cmd.Group("Engine"))
	f.log.Bind(cmd.Group("Logging"))
	cmd.Examples = []cli.Example{
		{Text: "A worker on the coordinator's machine:", Command: workerProgram + " --coord 127.0.0.1:7070"},
		{
			Text:    "A worker on another machine:",
			Command: "env DPT_TOKEN=TOKEN " + workerProgram + " --coord trainer:7070 --gpu 0",
		},
	}

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		ctx, giveUp := context.WithCancelCause(ctx)
		defer giveUp(nil)
		logger := f.log.Logger(std.Err)
		f.device = f.startDevice(ctx, logger, giveUp)
		f.waiting = clock.AfterFunc(cmp.Or(f.waitTimeout, math.MaxInt64), func() {
			_, _ = f.device() // If the device is what the worker waits for, its own timeout names it.
			giveUp(fmt.Errorf("%w at %s for %v", worker.ErrNoCoordinator, strings.Join(f.coord, ","), f.waitTimeout))
		})
		defer f.waiting.Stop()

		return classifyWorkerError(ctx, f.start(ctx, cmd, logger, std.Err))
	}

	return cmd
}

// classifyWorkerError sets the exit code of a worker's error. Only the coordinator can tell that the job
// cannot succeed, so every other failure is this machine's.
func classifyWorkerError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	err = cmp.Or(context.Cause(ctx), err)
	if _, stopped := errors.AsType[*cli.Interrupted](err); stopped {
		return fmt.Errorf("left the job (%w); run the same command to rejoin", err)
	}
	if failure, ok := errors.AsType[*worker.PermanentError](err); ok && failure.Aborted {
		return fault.Permanent(err)
	}

	if _, usage := errors.AsType[*cli.UsageError](err); usage {
		return err
	}
	if errors.Is(err, model.ErrNoFallback) {
		err = fmt.Errorf("%w; repair the GPU, or pass --cpu to train without it", err)
	}
	if errors.Is(err, worker.ErrNoCoordinator) {
		err = fmt.Errorf("%w; unless the job has ended, check --coord and the coordinator's log, or raise "+
			"--wait-timeout", err)
	}
	return &cli.FaultyError{Err: err}
}

// startingDevice waits until the worker's device has started, and returns its options.
type startingDevice func() (model.Options, error)

// startDevice opens and tests the device in the background, and calls giveUp if that fails. A GPU can
// take minutes, during which the worker must answer its liveness probe.
func (f *workerOptions) startDevice(ctx context.Context, logger *slog.Logger, giveUp func(error)) startingDevice {
	device := sync.OnceValues(func() (model.Options, error) {
		options, err := flags.AwaitDevice(ctx, f.waitTimeout, logger, f.engine.WorkerOptions)
		if err != nil {
			giveUp(err)
		}
		return options, err
	})
	go func() { _, _ = device() }() // It returns when ctx ends.
	return device
}

// start obtains the worker's credentials and runs it.
func (f *workerOptions) start(ctx context.Context, cmd *cli.Command, logger *slog.Logger, progress io.Writer) error {
	credentials, err := f.findCredentials(cmd)
	if err != nil {
		return err
	}
	if err := f.check(cmd, credentials); err != nil {
		return err
	}

	f.endpoints = flags.Endpoints(f.coord)
	return f.withCredentials(ctx, credentials, logger, func(ctx context.Context, secure *auth.Transport) error {
		return f.run(ctx, secure, credentials.Mode(), logger, progress)
	})
}

// check chooses the default listen address and validates the network flags.
func (f *workerOptions) check(cmd *cli.Command, credentials security.Credentials) error {
	defaultListen := "127.0.0.1:0"
	if slices.ContainsFunc(f.coord, func(addr string) bool { return !cli.Loopback(addr) }) {
		defaultListen = ":0"
	}
	f.listen = cmp.Or(f.listen, defaultListen)
	return f.monitor.Check(cmd, credentials)
}

func (f *workerOptions) run(
	ctx context.Context, secure *auth.Transport, mode security.Mode, logger *slog.Logger, progress io.Writer,
) error {
	// The port opens before the wait for the coordinator, or a liveness probe would kill a waiting worker.
	port, err := f.monitor.Open("dpt-worker", secure, mode, logger, progress)
	if err != nil {
		return err
	}
	defer port.Close()

	observer := metrics.NewWorker()
	if port != nil {
		port.Register(observer)
		port.AddCheck("worker", observer.Ready)
		port.SetLiveness(observer.Alive)
	}

	options, err := f.device()
	if err != nil {
		return err
	}

	ctx, leave, err := f.joinCluster(ctx)
	if err != nil {
		return err
	}
	defer leave()

	if err := secure.ForPeer(auth.Worker).CheckRole(); err != nil {
		return fmt.Errorf("%w, or pass a token from dpt token create --role worker", err)
	}

	listener, err := cli.Listen("listen", f.listen)
	if err != nil {
		return err
	}
	defer listener.Close()

	resolver := addressResolver{logger: logger}
	advertise := f.advertise
	var readvertise func(net.Addr) string
	if advertise == "" {
		advertise, err = resolver.findAddr(ctx, listener.Addr(), f.endpoints.Addrs())
		if err != nil {
			return err
		}
		readvertise = followRoute(listener.Addr(), advertise, secure.ForPeer(auth.Worker).CheckHost)
	}

	if host, _, err := net.SplitHostPort(advertise); err == nil {
		if err := secure.ForPeer(auth.Worker).CheckHost(host); err != nil {
			return fmt.Errorf("%w; use --advertise to set a different address", err)
		}
	}
	if err := resolver.awaitName(ctx, advertise); err != nil {
		return err
	}

	// A download from the hub is no wait for a coordinator, so --wait-timeout must not end it.
	f.waiting.Stop()
	modelDir, err := flags.FindModel(ctx, f.model, logger, progress)
	if err != nil {
		return err
	}

	// The worker may wait hours for its job. This is no error, because it may yet be mounted.
	if err := cli.ExistingDir(modelDir); modelDir != "" && err != nil {
		logger.Warn("--model cannot be read; correct it before the job starts", "model", modelDir, "reason", err)
	}

	return worker.Run(ctx, worker.Config{
		Coordinators: f.coord, Endpoints: f.endpoints, ID: cmp.Or(f.id, newWorkerID()),
		Listener: listener, Advertise: advertise, Readvertise: readvertise, Model: modelDir,
		Stay: f.stay, WaitTimeout: f.waitTimeout, Waited: f.waiting.Elapsed(),
		Cache: f.modelCache(logger), SlowDownload: func(path string) { logger.Warn(slowDownloadAdvice(path)) },
		Loaded: func(path, numerics string) {
			if strings.HasPrefix(numerics, "cpu/f32/") {
				flags.SuggestBF16(logger, options, path)
			}
		},
		Options: options, Version: cli.Version(), Logger: logger, Observer: joinObserver{observer, &f.joined},
		Credentials: worker.Credentials{
			Coordinator:     secure.CoordinatorCredentials(),
			FixedCA:         mode != security.Certificate,
			AllReduceServer: secure.RequireRole(auth.Worker).ServerCredentials("the all-reduce"),
			AllReduceClient: secure.ForPeer(auth.Worker).ClientCredentials("the all-reduce peer", true),
		},
	})
}

// slowDownloadAdvice names another source for the model that the coordinator has at path. It pins the
// revision, because the coordinator rejects any other weights.
func slowDownloadAdvice(path string) string {
	const slow = "the download from the coordinator is slow; "
	if repo, ok := hub.Origin(path); ok {
		return slow + "to use the hub instead, restart this worker with " +
			format.ShellJoin([]string{"--model", repo.String()})
	}
	return slow + "if this machine has a copy of the model, restart this worker with --model DIR"
}

// modelCache returns the cache of downloaded backbones, or nil if no directory is writable. That is
// not an error, because the worker may find the backbone at the coordinator's path.
func (f *workerOptions) modelCache(logger *slog.Logger) *download.Cache {
	cache := &download.Cache{Dir: f.cacheDir, Max: int64(f.cacheGB * 1e9), Logger: logger}
	if f.cacheDir != "" || f.model != "" { // A worker with --model does not use this cache.
		return cache
	}

	dir, err := fsutil.CacheDir("models")
	if err != nil {
		logger.Warn("cannot download backbones; set --cache to a writable directory", "reason", err)
		return nil
	}
	cache.Dir = dir
	return cache
}

func newWorkerID() string {
	host, err := os.Hostname()
	if err != nil {
		host = "worker"
	}
	var nonce [3]byte
	rand.Read(nonce[:])
	return fmt.Sprintf("%s-%d-%s", host, os.Getpid(), hex.EncodeToString(nonce[:]))
}
