// Package traincmd runs a coordinator from its command line: it waits for workers, trains,
// evaluates, writes the prompt and returns. See package coordinator.
package traincmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dryrun"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/local"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/internal/dashboard"
	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/kubeflow"
	"github.com/dptune/dpt/internal/metrics"
	"github.com/dptune/dpt/model"
)

// raftProtocol is the ALPN name of the replicas' protocol, so that the port for replicas refuses a
// connection that is meant for the port for workers.
const raftProtocol = "dpt-raft"

// options are the values of the flags that are neither the job's settings nor in
// coordinator.Config.
type options struct {
	listen     string
	advertise  string
	id         string
	peers      []string
	peersDNS   string // with replicas, in place of peers
	replicas   int
	raftListen string
	election   time.Duration
	join       bool
	security   flags.TLS
	http       flags.HTTP
	local      bool
	devices    localworkers.Devices
	dryRun     bool
}

// Coordinator returns the dpt-coord command.
func Coordinator() *cli.Command { return build(newCommand) }

// binder makes the command and binds its flags to the variables, whose values are the defaults.
type binder func(*job.Settings, *coordinator.Config, *options, *cli.Log) (*cli.Command, *jobflags.Flags)

func build(bind binder) *cli.Command {
	s := job.DefaultSettings()
	cfg := coordinator.Config{
		Nodes: 1, MinNodes: 1, CommitEvery: 1, CommitWindow: 1,
		HeartbeatTimeout: coordinator.DefaultHeartbeatTimeout, StepTimeout: coordinator.DefaultStepTimeout,
	}
	o := options{listen: "127.0.0.1:7070", replicas: defaultReplicas, election: replica.DefaultElectionTimeout}
	log := cli.DefaultLog()
	cmd, jobFlags := bind(&s, &cfg, &o, &log)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := o.check(cmd, jobFlags, &s, &cfg); err != nil {
			return err
		}
		return o.run(ctx, cmd, s, cfg, log.For(std.Err), std)
	}
	return cmd
}

// check validates the flags together and fills in the defaults that depend on other flags.
func (o *options) check(cmd *cli.Command, jobFlags *jobflags.Flags, s *job.Settings, cfg *coordinator.Config) error {
	if name := jobFlags.FirstChanged(); cfg.Queue && name != "" {
		return cmd.Usagef("--queue with --%s, want jobs' settings with dpt submit or dpt sweep", name)
	}
	if err := jobFlags.Check(); err != nil {
		return err
	}
	if err := o.devices.Check(cmd, &cfg.Nodes, o.local); err != nil {
		return err
	}
	if cfg.MinNodes > cfg.Nodes {
		return cmd.Usagef("--min-nodes %d: want at most --nodes, %d", cfg.MinNodes, cfg.Nodes)
	}
	if o.local && !cmd.Changed("listen") {
		o.listen = "127.0.0.1:0"
	}
	if err := o.security.Check(cmd, flags.Address{Flag: "listen", Addr: o.listen}); err != nil {
		return err
	}
	if err := o.http.Check(cmd, &o.security); err != nil {
		return err
	}
	if err := o.replication(cmd, cfg); err != nil {
		return err
	}
	if cfg.Out == "" && cfg.Queue {
		cfg.Out = "runs"
	}
	if cfg.Out == "" {
		cfg.Out = filepath.Join("runs", strings.ReplaceAll(strings.ToLower(s.Task), ",", "+"))
	}
	return nil
}

func (o *options) run(
	ctx context.Context, cmd *cli.Command, s job.Settings, cfg coordinator.Config, log cli.Log, std cli.IO,
) error {
	began := time.Now()
	model, err := models.Find(ctx, s.Model, log.Logger(std.Err), std.Err)
	if err != nil {
		return err
	}
	cfg.Settings, cfg.Version, cfg.Flags = s, cli.Version(), cmd.Values()
	cfg.Settings.Model = model
	display, logger := newDisplay(&std, log, cfg.Queue)
	cfg.Logger = logger
	cfg.FindModel = func(ctx context.Context, model string) (string, error) {
		return models.Find(ctx, model, logger, io.Discard)
	}
	var showing sync.WaitGroup
	page := dashboard.Dashboard{ParseJob: jobflags.ParseRemote}
	cfg.Jobs = func(jobs coordpb.JobsClient) {
		page.Watch(jobs)
		showing.Go(func() {
			defer display.Stop()
			w := &client.Watcher{Request: coordpb.WatchJob{IntervalMs: 100}, OnUpdate: display.Show}
			w.Follow(context.WithoutCancel(ctx), jobs)
		})
		if kubeflow.Enabled() {
			showing.Go(func() { kubeflow.Report(context.WithoutCancel(ctx), jobs, logger) })
		}
	}

	if o.dryRun {
		if cfg.Queue {
			return cmd.Usagef("--dry-run and --queue, want the settings of one job")
		}
		e, err := dryrun.Run(ctx, cfg.Settings, o.devices.Options(0), 10*time.Second, cfg.Logger)
		if err != nil {
			return err
		}
		return e.Print(std.Out)
	}

	secure, err := o.security.Open(cfg.Logger)
	if err != nil {
		return err
	}
	cfg.Credentials, cfg.Roles = secure.ServerCredentials("workers"), secure.Policy()
	port, err := o.http.Open("dpt-coord", secure, &o.security, cfg.Logger)
	if err != nil {
		return err
	}
	defer port.Close()
	if port != nil {
		replica := metrics.NewCoordinator()
		port.Register(replica)
		port.AddCheck("replica", replica.Ready)
		cfg.Observer = replica.Observer()
		page.Register(port.Handle)
		cfg.Replicas, cfg.Prompts = page.WatchReplicas, page.WatchPrompts
		cfg.Logger.Info("watch in a browser", "address", port.URL())
	}
	if err := o.openListeners(ctx, cmd, &cfg, secure); err != nil {
		return err
	}
	res, err := o.serve(ctx, cfg, secure, log, std.Err)
	showing.Wait()
	switch stopped, ok := errors.AsType[*coordinator.StoppedError](err); {
	case ok:
		return fmt.Errorf("stopped after committed step %d of %d; to resume, run: %s",
			stopped.Step, stopped.Total, cmd.CommandLine())
	case isFinal(err):
		return cli.Final(err)
	case err != nil || cfg.Queue:
		return err
	}
	return summarize(std.Out, s, res, time.Since(began), log.JSON())
}

// serve publishes the coordinator's address in the output directory and runs it.
func (o *options) serve(
	ctx context.Context, cfg coordinator.Config, secure *auth.Transport, log cli.Log, stderr io.Writer,
) (*coordinator.Result, error) {
	defer cfg.Listener.Close()
	addr := dial.LocalAddr(cfg.Listener.Addr())
	withdraw, err := outputs.Announce(cfg.Out, []string{addr})
	if err != nil {
		return nil, err
	}
	defer withdraw()
	if !o.local {
		return coordinator.Run(ctx, cfg)
	}
	if err := checkLocal(secure, addr); err != nil {
		return nil, err
	}
	runWorker := localworkers.Runner(cfg.Nodes, &o.devices, &o.security, log, stderr)
	return local.Train(ctx, local.Config{Config: cfg, RunWorker: runWorker})
}

// openListeners opens the gRPC port and, with replication, the raft port.
func (o *options) openListeners(
	ctx context.Context, cmd *cli.Command, cfg *coordinator.Config, secure *auth.Transport,
) error {
	listener, err := net.Listen("tcp", o.listen)
	if err != nil {
		return fmt.Errorf("--listen %s: %w", o.listen, err)
	}
	cfg.Listener = listener
	if r := cfg.Replication; r != nil {
		if r.Listener, err = listenForReplicas(ctx, o.raftListen, cfg.Logger); err != nil {
			listener.Close()
			return fmt.Errorf("--raft-listen %s: %w", o.raftListen, err)
		}
		r.WorkerAddr = o.workerAddr(listener.Addr())
		r.Listener = secure.Only(auth.Replica).Listen(r.Listener, "replicas", raftProtocol)
		r.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			return secure.Toward(auth.Replica).Dial(ctx, addr, raftProtocol)
		}
		r.Credentials = secure.Toward(auth.Replica).ClientCredentials("the other replicas", false)
		cfg.Logger.Info("listening for replicas",
			"address", r.Listener.Addr().String(), "replica", r.ID, "replicas", len(r.Peers))
	}
	addr := listener.Addr().String()
	level := slog.LevelInfo
	if o.local && !cmd.Changed("listen") {
		level = slog.LevelDebug // nobody else is to join
	}
	cfg.Logger.Log(ctx, level, "listening for workers",
		"address", addr, "nodes", cfg.Nodes, "join", "dpt-worker --coord "+addr)
	return nil
}

func newCommand(s *job.Settings, cfg *coordinator.Config, o *options, log *cli.Log) (*cli.Command, *jobflags.Flags) {
	cmd := cli.NewCommand("dpt-coord", "[flags]",
		"Coordinates the training of a soft prompt for a frozen T5, decomposed unless --method says otherwise: waits "+
			"for workers, deals out the batches, commits every step to its log, evaluates, writes the prompt and "+
			"exits. Without --model and --data it trains an embedded tiny T5 on an embedded tiny data set. Defaults "+
			"are the paper's.")
	cmd.Short = "Coordinate distributed training"
	cmd.Engines = model.Engines()

	jobFlags := jobflags.Bind(cmd, s)

	g := cmd.Group("Cluster")
	g.Int(&cfg.Nodes, "nodes", "workers to wait for before training starts", cli.Between(1, 1<<12)).
		Alias("workers")
	g.Int(&cfg.MinNodes, "min-nodes", "workers to go on with when others are lost", cli.AtLeast(1))
	g.Bool(&o.local, "local", "start the workers on this machine too")
	o.devices.Bind(g)
	g.Bool(&cfg.Queue, "queue",
		"run the jobs that dpt submit and dpt sweep send, one after another, until stopped; without the flags of a job").
		Alias("serve")
	g.String(&o.listen, "listen", "`ADDRESS` for workers; port 0 picks a free one", cli.HostPort).
		DefaultText("127.0.0.1:7070, or a free port with --local")
	g.Int64(&cfg.CommitEvery, "commit-every", "commit every `N` steps; a failure costs at most the steps since",
		cli.Between(int64(1), int64(1024)))
	g.Int(&cfg.CommitWindow, "commit-window", "steps that may run ahead of the commit", cli.Between(0, 16))
	g.Duration(&cfg.HeartbeatTimeout, "heartbeat-timeout", "silence after which a worker counts as lost",
		cli.AtLeast(500*time.Millisecond))
	g.Float(&cfg.Audit, "audit", "let two workers compute a share `P` of the micro-batches and compare their results; "+
		"a worker that computes wrongly is expelled", cli.Fraction)
	g.Duration(&cfg.StepTimeout, "step-timeout", "longest all-reduce, waiting for the slowest worker included",
		cli.AtLeast(time.Second))

	o.security.Bind(cmd.Group("Security"))
	o.http.Bind(cmd.Group("Monitoring"))

	g = cmd.Group("Replicas")
	g.Strings(&o.peers, "peers",
		"the coordinator's replicas, `ID=HOST:PORT,...`, 3 or 5 of them, the same list for each", peerEntry).
		DefaultText("this one alone")
	g.String(&o.peersDNS, "peers-dns", "`NAME` under which the replicas are found, in place of --peers: STEM-0.NAME, "+
		"STEM-1.NAME and so on, as Kubernetes names the pods of a StatefulSet or an indexed Job", dnsName).
		DefaultText("--peers")
	g.Int(&o.replicas, "replicas", "how many replicas --peers-dns stands for", cli.Between(1, 99))
	g.String(&o.id, "id", "`ID` of this replica, one of --peers", cli.NotEmpty).
		DefaultText("with --peers-dns this host's name, STEM-N")
	g.String(&o.raftListen, "raft-listen", "`ADDRESS` for the other replicas", cli.HostPort).
		DefaultText("this replica's in --peers, or port 7071 of every interface")
	g.String(&o.advertise, "advertise", "`ADDRESS` under which workers reach this replica", cli.HostPort).
		DefaultText("--listen")
	g.Bool(&o.join, "join", "start empty and wait until dpt coord add adds this replica to the running ones")
	g.Duration(&o.election, "election-timeout", "silence after which the replicas elect another leader",
		cli.AtLeast(50*time.Millisecond))

	bindOutput(cmd, cfg, o, log)

	cmd.Examples = []cli.Example{
		{Text: "Everything embedded, four workers on this machine:", Command: "dpt-coord --nodes 4 --local"},
		{Text: "The same on eight GPUs of this machine:", Command: "dpt-coord --local --gpus 8 --dtype bf16"},
		{Text: "ReCoRD on T5-Large with workers that join from elsewhere:",
			Command: "dpt-coord --nodes 4 --listen 0.0.0.0:7070 --tls-cert trainer.pem --tls-key trainer-key.pem " +
				"--tls-ca ca.pem --model google-t5/t5-large --task record --data ./superglue --out runs/record"},
		{Text: "A queue of jobs, for dpt submit, dpt sweep, dpt status and dpt cancel:",
			Command: "dpt-coord --queue --nodes 4 --local --listen 127.0.0.1:7070"},
	}
	return cmd, jobFlags
}

func bindOutput(cmd *cli.Command, cfg *coordinator.Config, o *options, log *cli.Log) {
	g := cmd.Group("Output")
	g.String(&cfg.Out, "out", "`DIR` for prompt.safetensors, adapter/, metrics.jsonl, eval.jsonl, job.json").
		DefaultText("runs/TASK").Alias("output-dir")
	g.String(&cfg.StateDir, "state-dir",
		"`DIR` of the raft log and of large trainer states; the same directory goes on where it stopped").
		DefaultText("OUT/state").Alias("data-dir")
	g.Bool(&cfg.Overwrite, "overwrite", "write over the outputs of another job in --out, which are lost")
	g.Bool(&o.dryRun, "dry-run", "train nothing: compute some of the batches on this machine, for about 20 s, and say "+
		"what time and memory the job will take")
	g.Bool(&cfg.LogExamples, "log-examples", "write each step's example ids to metrics.jsonl")
	log.Bind(g)
}

// isFinal reports whether the same command would fail again.
func isFinal(err error) bool {
	_, failed := errors.AsType[*coordinator.FailedError](err)
	_, unusable := errors.AsType[*coordinator.LoadError](err)
	return failed || unusable
}

// checkLocal checks that the host by which local workers dial is among the names of the
// certificate.
func checkLocal(secure *auth.Transport, addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if err := secure.Toward(auth.Replica).CheckHost(host); err != nil {
		return fmt.Errorf("--local: %w", err)
	}
	return nil
}

// newDisplay chooses how to show progress: a bar on a terminal, log lines elsewhere, nothing with
// --quiet. With a bar, everything that goes to standard error appears above it, including the
// output of local workers.
func newDisplay(std *cli.IO, log cli.Log, serve bool) (progress.Display, *slog.Logger) {
	if !serve && !log.Quiet && log.ForPeople() && cli.IsTerminal(std.Err) {
		bar := progress.NewBar(std.Err)
		std.Err = bar.Above()
		return bar, log.Logger(std.Err)
	}
	logger := log.Logger(std.Err)
	return &progress.Lines{Logger: logger}, logger
}
