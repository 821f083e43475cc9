// Package traincmd implements dpt-coord and "dpt train".
package traincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dashboard"
	"github.com/dptune/dpt/cmd/internal/dryrun"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/cmd/internal/jobprocess"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/metrics/replicametrics"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker/local"
)

// raftProtocol is the ALPN name for raft. It makes the raft port reject misdirected gRPC clients.
const raftProtocol = "dpt-raft"

// options holds the flags that belong to neither job.Settings nor coordinator.Config.
type options struct {
	listen        string
	advertise     string
	id            string
	peers         []string
	peersDNS      string
	replicas      int
	raftListen    string
	election      time.Duration
	join          bool
	security      flags.TLS
	secretFlags   flags.Secret
	secret        *auth.Secret // secret is nil unless secretFlags sets it.
	tokenFlags    flags.Token
	loopbackNames []string // loopbackNames lists the listen addresses that bindRemotely replaced.
	http          flags.HTTP
	local         bool
	devices       localworkers.Devices
	shared        bool // shared is set if other machines or users are meant to connect.
	dryRun        bool
	origins       []settings.Origin // origins holds the resolved values of the job flags.
	unused        []string          // unused names the flags that do not apply, which job.json omits.
	resumed       *outputs.JobFile  // resumed is the run that ResumeRun continues, or nil.
}

// Coordinator returns the dpt-coord command.
func Coordinator() *cli.Command { return build(newCommand) }

// binder creates a command and binds its flags to the arguments.
type binder func(*coordinator.Config, *options, *cli.Log) (*cli.Command, *jobflags.Flags)

func defaults() (coordinator.Config, options) {
	cfg := coordinator.Config{
		Nodes: 1, MinNodes: 1, CommitEvery: 1, CommitWindow: coordinator.MaxCommitWindow, AllReduce: "auto",
		HeartbeatTimeout: coordinator.DefaultHeartbeatTimeout, StepTimeout: coordinator.DefaultStepTimeout,
	}
	return cfg, options{
		listen: "127.0.0.1:7070", replicas: defaultReplicas, election: coordinator.DefaultElectionTimeout,
	}
}

func build(bind binder) *cli.Command {
	cfg, o := defaults()
	log := cli.DefaultLog()
	cmd, jobFlags := bind(&cfg, &o, &log)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if name := jobFlags.FirstChanged(); cfg.Queue && name != "" {
			return cmd.Usagef("--queue does not accept --%s; pass job settings to dpt submit or dpt sweep", name)
		}

		resolved, err := jobFlags.Resolve(ctx, log.For(std.Err).Logger(std.Err), std.Err)
		if err != nil {
			return err
		}
		o.origins = resolved.Origins
		if err := o.check(cmd, jobFlags, resolved.Task, &cfg); err != nil {
			return err
		}

		if o.dryRun {
			return o.estimate(ctx, resolved, cfg, log.For(std.Err), std)
		}
		return o.run(ctx, cmd, resolved.Settings, cfg, log.For(std.Err), std)
	}

	return cmd
}

// check validates the flags together and fills in the defaults that depend on other flags.
func (o *options) check(cmd *cli.Command, jobFlags *jobflags.Flags, task string, cfg *coordinator.Config) error {
	if cfg.Queue && cfg.WaitTimeout != 0 {
		return cmd.Usagef("--wait-timeout and --queue are mutually exclusive, because a queue waits indefinitely")
	}
	if cfg.Queue && o.dryRun {
		return cmd.Usagef("--dry-run and --queue are mutually exclusive")
	}
	if cfg.Queue {
		o.unused = jobFlags.Names()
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
	if err := o.findPeers(cmd, os.Hostname); err != nil {
		return err
	}

	if err := o.readSecrets(cmd, cfg); err != nil {
		return err
	}

	addrs := []string{o.listen, o.advertise, o.raftListen}
	for _, peer := range o.peers {
		_, addr, _ := strings.Cut(peer, "=")
		addrs = append(addrs, addr)
	}

	isRemote := func(addr string) bool { return addr != "" && !cli.Loopback(addr) }
	hasCredentials := !o.security.Unset() && !o.security.Insecure()
	o.shared = hasCredentials || slices.ContainsFunc(addrs, isRemote)
	o.security.UseAuthority()
	if err := o.security.Check(cmd); err != nil {
		return err
	}
	if err := o.http.Check(cmd, &o.security); err != nil {
		return err
	}
	if err := o.replication(cmd, cfg); err != nil {
		return err
	}
	o.bindRemotely(cmd)

	if cfg.Out == "" && cfg.Queue {
		cfg.Out = "runs"
	}
	if cfg.Out == "" {
		cfg.Out = filepath.Join("runs", strings.ReplaceAll(strings.ToLower(task), ",", "+"))
	}

	return nil
}

// download sets cfg.Settings to s with the directories of its data and model, which it downloads if
// necessary. It reports progress to w.
func download(ctx context.Context, s job.Settings, cfg *coordinator.Config, log cli.Log, w io.Writer) (err error) {
	cfg.Settings = s
	if err := jobflags.FindData(ctx, &cfg.Settings, log.Logger(w), w); err != nil {
		return err
	}
	cfg.Settings.Model, err = models.Find(ctx, cfg.PinnedModel(), log.Logger(w), w)
	return err
}

// estimate implements --dry-run.
func (o *options) estimate(
	ctx context.Context, resolved *settings.Resolved, cfg coordinator.Config, log cli.Log, std cli.IO,
) error {
	if _, err := fmt.Fprintln(std.Out, dryrun.FormatSettings(resolved)); err != nil {
		return err
	}
	if err := download(ctx, resolved.Settings, &cfg, log, std.Err); err != nil {
		return err
	}

	estimate, err := dryrun.Run(ctx, cfg.Settings, o.devices.Options(0), 10*time.Second, log.Logger(std.Err))
	if err != nil {
		return err
	}
	return estimate.Print(std.Out)
}

func (o *options) run(
	ctx context.Context, cmd *cli.Command, s job.Settings, cfg coordinator.Config, log cli.Log, std cli.IO,
) error {
	start := time.Now()
	if err := download(ctx, s, &cfg, log, std.Err); err != nil {
		return err
	}
	s.Data = cfg.Settings.Data // The summary names the model as the user did, but needs the data's path.

	resumeCommand := o.recordCommand(cmd, &cfg)
	display, logger := newDisplay(&std, log, &cfg)
	cfg.Logger = logger
	cfg.FindModel = func(ctx context.Context, model string) (string, error) {
		return models.Find(ctx, model, logger, io.Discard)
	}

	cfg.StartJobProcess = jobprocess.Starter(sysmem.Limit()/4*3, cfg.Logger) // Leave room for the coordinator.
	var watchers sync.WaitGroup
	page := dashboard.Dashboard{Name: models.RunName(cfg.Out)}

	// The join command follows the description of the job.
	described, markDescribed := context.WithCancel(context.Background())
	defer markDescribed()
	show := func(u *coordpb.JobUpdate) {
		display.Show(u)
		if cfg.Queue || len(u.Job.GetSpec()) > 0 {
			markDescribed()
		}
	}

	cfg.Jobs = func(jobs coordpb.JobsClient) {
		page.Watch(jobs)
		watchers.Go(func() {
			defer display.Stop()
			w := &client.Watcher{Request: coordpb.WatchJob{IntervalMs: 100}, OnUpdate: show}
			w.Follow(context.WithoutCancel(ctx), jobs)
		})
	}

	secure, err := o.openCredentials(ctx, &cfg)
	if err != nil {
		return err
	}

	joinCtx, stopJoin := context.WithCancel(ctx)
	defer stopJoin()

	cfg.Tokens = func(tokens coordpb.TokensClient) {
		watchers.Go(func() {
			select {
			case <-described.Done():
				o.announce(joinCtx, tokens, &cfg, log, std.Err)
			case <-joinCtx.Done():
			}
		})
	}
	if len(cfg.DataRoots) == 0 {
		cfg.DataRoots = defaultRoots(o.shared)
	}
	if cfg.Queue {
		err := cmp.Or(o.secretFlags.CheckOutside(cmd, cfg.DataRoots), o.tokenFlags.CheckOutside(cmd, cfg.DataRoots))
		if err != nil {
			return err
		}
	}

	port, err := o.http.Open("dpt-coord", secure, &o.security, cfg.Logger)
	if err != nil {
		return err
	}
	defer port.Close()

	if port != nil {
		replica := replicametrics.NewCoordinator()
		port.Register(replica)
		port.AddCheck("replica", replica.Ready)
		port.SetLiveness(replica.Alive)
		cfg.Observer = replica.Observer()
		page.Register(port.Handle)
		cfg.Replicas = page.WatchReplicas
		cfg.Logger.Info("watch in a browser", "address", port.URL(""))
	}

	if err := o.openListeners(ctx, cmd, &cfg, secure); err != nil {
		return err
	}

	res, err := o.serve(ctx, cfg, secure, log, std.Err)
	stopJoin()
	watchers.Wait()

	stopped, wasStopped := errors.AsType[*coordinator.StoppedError](err)
	switch {
	case wasStopped && stopped.Total == 0:
		return errors.New("stopped before the job started")
	case wasStopped:
		return fmt.Errorf("stopped after committed step %d of %d; to resume, run: %s",
			stopped.Step, stopped.Total, resumeCommand)
	case isFaulty(err):
		return &cli.FaultyError{Err: err}
	case isPermanent(err):
		if bad, ok := errors.AsType[*job.SettingError](err); ok {
			return cmd.Usagef("--%s", bad) // Settings have the same names as their flags.
		}
		return cli.Permanent(withRemedy(err))
	case err != nil:
		return withRemedy(err)
	case cfg.Queue:
		return nil // A queue has no end, so a signal is the way to stop it.
	}

	return summarize(std.Out, s, res, time.Since(start), log.JSON())
}

// openCredentials secures the coordinator's port.
func (o *options) openCredentials(ctx context.Context, cfg *coordinator.Config) (secure *auth.Transport, err error) {
	if o.security.Automatic() {
		if err := o.openAuthority(cfg); err != nil {
			return nil, err
		}
	}

	secure, err = o.security.OpenWhenValid(ctx, cfg.Logger)
	if err != nil {
		return nil, err
	}
	if err := secure.ForPeer(auth.Replica).CheckRole(); err != nil {
		return nil, fmt.Errorf("--tls-cert: %w", err)
	}

	cfg.Credentials = secure.WithAuthority(cfg.Authority).ServerCredentials("workers")
	cfg.Roles = secure.Policy()
	return secure, nil
}

// serve claims the output directory, publishes the coordinator's address there, and runs it.
func (o *options) serve(
	ctx context.Context, cfg coordinator.Config, secure *auth.Transport, log cli.Log, stderr io.Writer,
) (*coordinator.Result, error) {
	defer cfg.Listener.Close()
	// A coordinator's heap is small, and each step copies the trainer state several times. Untouched
	// memory, which is not resident, keeps the garbage collector from running every few steps.
	ballast := make([]byte, 32<<20)
	defer runtime.KeepAlive(ballast)

	release, err := outputs.Claim(cfg.Out)
	if err != nil {
		return nil, err
	}
	defer release()

	addr := dial.LocalAddr(cfg.Listener.Addr())
	if err := o.security.Publish(addr); err != nil {
		cfg.Logger.Info("commands on this machine need TLS flags", "reason", err)
	}

	withdraw, err := endpoints.Announce(cfg.Out, []string{addr}, cfg.JoinAddr)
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

	runWorker := localworkers.Runner(ctx, cfg.Nodes, &o.devices, &o.security, log, stderr)
	return local.Train(ctx, local.Config{Config: cfg, RunWorker: runWorker})
}

// openListeners opens the gRPC port and, with replication, the raft port.
func (o *options) openListeners(
	ctx context.Context, cmd *cli.Command, cfg *coordinator.Config, secure *auth.Transport,
) error {
	o.warnOfLoopbackNames(cfg.Logger)
	listener, err := cli.Listen("listen", o.listen)
	if err != nil {
		return err
	}

	cfg.Listener = listener
	if r := cfg.Replication; r != nil {
		r.Listener, err = listenForReplicas(ctx, o.raftListen, cfg.Logger)
		if err != nil {
			listener.Close()
			return fmt.Errorf("--raft-listen %s: %w", o.raftListen, err)
		}

		r.WorkerAddr = o.workerAddr(listener.Addr())
		r.Listener = secure.RequireRole(auth.Replica).Listen(r.Listener, "replicas", raftProtocol)
		r.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := secure.ForPeer(auth.Replica).Dial(ctx, addr, raftProtocol)
			return conn, o.explainOtherCA(err)
		}

		r.Credentials = secure.ForPeer(auth.Replica).ClientCredentials("the other replicas", false)
		cfg.Logger.Info("listening for replicas",
			"address", r.Listener.Addr().String(), "replica", r.ID, "replicas", len(r.Peers))
	}

	addr := listener.Addr().String()
	level := slog.LevelInfo
	if o.local && !cmd.Changed("listen") {
		level = slog.LevelDebug // No external workers are expected.
	}

	cfg.JoinAddr = o.joinAddr(ctx, listener.Addr())
	cfg.WorkerAdvice = "start one with " + o.workerCommand(cfg)
	if o.usesTokens(cfg) {
		cfg.WorkerAdvice = "for a join command, run on the coordinator's machine: " +
			cli.Invocation("dpt token create", "--coord", cfg.JoinAddr)
	}
	cfg.Logger.Log(ctx, level, "listening for workers", "address", addr, "nodes", cfg.Nodes)

	return nil
}

func newCommand(cfg *coordinator.Config, o *options, log *cli.Log) (*cli.Command, *jobflags.Flags) {
	cmd := cli.NewCommand("dpt-coord", "[flags]",
		"Coordinate distributed training on a frozen model: wait for workers, assign batches, commit each step to "+
			"the raft log, evaluate, and write the adapter. The defaults depend on --recipe. "+
			"Without --model and --data, an embedded tiny model and dataset are used.")
	cmd.Short = "Coordinate distributed training"
	cmd.Common = []string{
		"nodes", "listen", "local", "gpus", "queue", "peers", "secret-file", "data", "text-column",
		"label-column", "target-column", "task", "model", "method", "recipe", "epochs", "out", "dashboard",
	}
	cmd.Engines = model.Engines()

	jobFlags := jobflags.Bind(cmd)

	g := cmd.Group("Cluster")
	g.Int(&cfg.Nodes, "nodes", "set the number of workers to wait for before training starts", cli.Between(1, 1<<12)).
		Alias("workers")
	g.Int(&cfg.MinNodes, "min-nodes", "train with at least `N` workers, even if fewer would be faster", cli.AtLeast(1))
	g.Duration(&cfg.WaitTimeout, "wait-timeout", "give up after this long without enough workers or replicas, or "+
		"start if --min-nodes have joined", cli.AtLeast(time.Duration(0))).DefaultText("no limit")
	g.Bool(&o.local, "local", "also start the workers on this machine")
	o.devices.Bind(g)
	flags.BindMixedNumerics(g, &cfg.AllowMixedNumerics)
	g.Bool(&cfg.Queue, "queue",
		"run jobs from dpt submit and dpt sweep in order until stopped").
		Alias("serve")
	g.String(&o.listen, "listen", "listen for workers and clients on `ADDRESS`; beyond loopback, print a worker "+
		"command with a join token", cli.HostPort).
		DefaultText("127.0.0.1:7070, :7070 with remote --peers, or a free port with --local")
	g.String(&o.advertise, "advertise", "advertise `ADDRESS` to workers and clients", cli.HostPort).
		DefaultText("--listen")
	g.Choice(&cfg.AllReduce, "allreduce", "select the all-reduce algorithm; the results are identical",
		coordinator.AllReduceAlgorithms()...)
	g.Int64(&cfg.CommitEvery, "commit-every", "commit every `N` steps; uncommitted steps are repeated after a failure",
		cli.Between(int64(1), int64(1024)))
	g.Int(&cfg.CommitWindow, "commit-window", "run up to `N` steps ahead of the commit, if that hides its latency",
		cli.Between(0, coordinator.MaxCommitWindow))
	g.Duration(&cfg.HeartbeatTimeout, "heartbeat-timeout", "drop a worker after this long without a heartbeat",
		cli.AtLeast(500*time.Millisecond))
	g.Float(&cfg.Audit, "audit", "recompute a fraction `P` of micro-batches on a second worker, and evict workers "+
		"with incorrect results", cli.Fraction)
	g.Duration(&cfg.StepTimeout, "step-timeout", "limit the duration of an all-reduce, including the wait for the "+
		"slowest worker, and of a hung model call",
		cli.AtLeast(time.Second))

	g = cmd.Group("Security")
	o.secretFlags.Bind(cmd, g)
	o.tokenFlags.Bind(cmd, g, "admit workers with the `TOKEN` from dpt token generate instead of printing a new one")
	o.security.Bind(g)
	g.Strings(&cfg.DataRoots, "data-root", "let submitted jobs read files only below `DIR,...`", cli.NotEmpty).
		DefaultText("the working directory, or any directory on loopback without credential flags")

	g = cmd.Group("Monitoring")
	o.http.BindDashboard(g)
	o.http.Bind(g)

	g = cmd.Group("Replicas")
	g.Strings(&o.peers, "peers",
		"replicate across `ID=HOST:PORT,...`; pass the same 3 or 5 entries to every replica", peerEntry).
		DefaultText("no replication")
	g.String(&o.peersDNS, "peers-dns", "derive --peers from the DNS `NAME` as STEM-0.NAME, STEM-1.NAME and so on, "+
		"like the pods of a StatefulSet or an indexed Job", dnsName).
		DefaultText("--peers")
	g.Int(&o.replicas, "replicas", "set the number of replicas for --peers-dns", cli.Between(1, 99))
	g.String(&o.id, "id", "set this replica's `ID` in --peers", cli.NotEmpty).
		DefaultText("the host name, with --peers-dns")
	g.String(&o.raftListen, "raft-listen", "listen for raft traffic on `ADDRESS`", cli.HostPort).
		DefaultText("this replica's address in --peers, or :7071")
	g.Bool(&o.join, "join", "wait to be added with dpt coord add instead of bootstrapping")
	g.Duration(&o.election, "election-timeout", "start an election after this long without contact with the leader",
		cli.AtLeast(50*time.Millisecond))

	bindOutput(cmd, cfg, o, log)

	cmd.Examples = []cli.Example{
		{Text: "Train the embedded model with four local workers:", Command: "dpt-coord --nodes 4 --local"},
		{Text: "Train on eight local GPUs:", Command: "dpt-coord --local --gpus 8"},
		{Text: "Train T5-Large on ReCoRD with remote workers:",
			Command: "dpt-coord --nodes 4 --listen :7070 --model google-t5/t5-large --task record " +
				"--data ./superglue --out runs/record"},
		{Text: "Run one of three replicas of a job queue, which share a secret:",
			Command: "dpt-coord --queue --id a --peers a=h1:7071,b=h2:7071,c=h3:7071 --secret-file /etc/dpt/secret"},
	}
	return cmd, jobFlags
}

func bindOutput(cmd *cli.Command, cfg *coordinator.Config, o *options, log *cli.Log) {
	g := cmd.Group("Output")
	g.String(&cfg.Out, "out", "write the adapter and metrics to `DIR`").
		DefaultText("runs/TASK").Alias("output-dir")
	g.String(&cfg.StateDir, "state-dir",
		"store the raft log and large trainer states in `DIR`; reuse it to resume").
		DefaultText("OUT/state").Alias("data-dir")
	g.Bool(&cfg.Overwrite, "overwrite", "start over if --out holds a different or ended job, except with replicas")
	g.Bool(&cfg.Resume, "resume", "continue the failed job in --out, or extend the job to more --steps or --epochs")
	g.Bool(&o.dryRun, "dry-run", "show the source of each setting, and estimate the time and memory instead of "+
		"training; takes 20 seconds")
	g.Bool(&cfg.LogExamples, "log-examples", "write each step's example ids to metrics.jsonl")
	log.Bind(g)
}

// withRemedy adds the flags that resolve an error of the coordinator.
func withRemedy(err error) error {
	switch {
	case errors.Is(err, outputs.ErrOtherOutputs):
		return fmt.Errorf("%w; use another --out, or pass --overwrite", err)
	case errors.Is(err, outputs.ErrShorterJob):
		return fmt.Errorf("%w; pass --resume to add steps, --overwrite to start over, or another --out or "+
			"--state-dir", err)
	case errors.Is(err, outputs.ErrOtherState):
		return fmt.Errorf("%w; restore the original data and settings, or pass --overwrite to start over, or "+
			"another --out or --state-dir", err)
	case errors.Is(err, coordinator.ErrResumeInterrupted):
		return fmt.Errorf("%w; pass --resume again", err)
	}
	return err
}

// isFaulty reports whether this machine's disk or its connection to the other replicas has failed.
func isFaulty(err error) bool {
	faults := []error{coordinator.ErrDiskHung, coordinator.ErrNoLeader, syscall.ENOSPC, syscall.EIO, syscall.ESTALE}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// isPermanent reports whether the same command would fail again.
func isPermanent(err error) bool {
	_, failed := errors.AsType[*coordinator.FailedError](err)
	_, unusable := errors.AsType[*coordinator.LoadError](err)
	gaveUp := errors.Is(err, coordinator.ErrGaveUp)
	return failed || unusable || gaveUp || errors.Is(err, coordinator.ErrOtherCA)
}

// checkLocal verifies that the certificate suits local workers and the address that they dial.
func checkLocal(secure *auth.Transport, addr string) error {
	host, _, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	err = cmp.Or(secure.ForPeer(auth.Replica).CheckHost(host), secure.ForPeer(auth.Worker).CheckRole())
	if err != nil {
		return fmt.Errorf("--local: %w", err)
	}
	return nil
}

// newDisplay returns a progress bar on a terminal and a logging display otherwise. With a bar, it
// redirects std.Err so that all other output appears above the bar.
func newDisplay(std *cli.IO, log cli.Log, cfg *coordinator.Config) (progress.Display, *slog.Logger) {
	if !cfg.Queue && !log.Quiet && log.HumanReadable() && cli.IsTerminal(std.Err) {
		bar := progress.NewBar(std.Err)
		bar.HideWaits = true
		std.Err = bar.Above()
		return bar, log.Logger(std.Err)
	}
	logger := log.Logger(std.Err)
	return &progress.Lines{Logger: logger, Previous: previousJobs(cfg)}, logger
}

// previousJobs returns the jobs in the output directory that this process may resume. It ignores
// unreadable outputs, which the coordinator reports.
func previousJobs(cfg *coordinator.Config) (jobs []*coordpb.Job) {
	dirs := []string{cfg.Out}
	if cfg.Queue {
		entries, _ := os.ReadDir(cfg.Out)
		for _, e := range entries {
			dir := filepath.Join(cfg.Out, e.Name())
			if f, _ := outputs.ReadJobFile(dir); f != nil && !f.Finished {
				dirs = append(dirs, dir)
			}
		}
	}

	for _, dir := range dirs {
		if j, _ := outputs.ReadJob(dir); j != nil {
			jobs = append(jobs, j)
		}
	}
	return jobs
}

// defaultRoots confines remote users to the working directory, unless that is the file system's
// root.
func defaultRoots(remote bool) []string {
	if !remote {
		return nil
	}
	if dir, err := os.Getwd(); err == nil && dir != filepath.Dir(dir) {
		return []string{dir}
	}
	return []string{}
}
