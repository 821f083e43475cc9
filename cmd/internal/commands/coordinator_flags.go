package commands

import (
	"os"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
)

// coordinatorOptions holds the flags that belong to neither job.Settings nor coordinator.Config.
type coordinatorOptions struct {
	job           *flags.Job
	listen        string
	advertise     string
	id            string
	peers         []string
	peersDNS      string
	replicas      int
	raftListen    string
	election      time.Duration
	join          bool
	security      security.Flags
	credentials   security.Credentials // credentials is resolved from security.
	loopbackNames []string             // loopbackNames lists the listen addresses that bindRemotely replaced.
	http          flags.HTTP
	local         bool
	devices       localworkers.Devices
	shared        bool // shared is set if other machines or users are meant to connect.
	dryRun        bool
	typed         *job.Settings // typed holds the settings with the user's paths, once they are resolved.
	resumes       string        // resumes is the command that continues an interrupted run.
}

// binder creates a command and binds its flags to the arguments.
type binder func(*coordinator.Config, *coordinatorOptions, *cli.Log) *cli.Command

func coordinatorDefaults() (coordinator.Config, coordinatorOptions) {
	cfg := coordinator.Config{
		Nodes: 1, MinNodes: 1, CommitEvery: 1, CommitWindow: coordinator.MaxCommitWindow, AllReduce: "auto",
		HeartbeatTimeout: coordinator.DefaultHeartbeatTimeout, StepTimeout: coordinator.DefaultStepTimeout,
	}
	return cfg, coordinatorOptions{
		listen: "127.0.0.1:7070", replicas: defaultReplicas, election: coordinator.DefaultElectionTimeout,
	}
}

// check validates the flags together and fills in the defaults that depend on other flags.
func (o *coordinatorOptions) check(cmd *cli.Command, cfg *coordinator.Config) error {
	if cfg.Resume && cfg.Overwrite {
		return cmd.Usagef("--resume and --overwrite are mutually exclusive")
	}
	if cfg.Stay && o.dryRun {
		return cmd.Usagef("--dry-run and --stay are mutually exclusive")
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

	if err := o.resolveCredentials(cmd); err != nil {
		return err
	}
	if err := o.http.Check(cmd, o.credentials); err != nil {
		return err
	}
	if err := o.replication(cmd, cfg); err != nil {
		return err
	}
	o.bindRemotely(cmd)

	// job.json records the flags for dpt resume.
	o.resumes = cmd.CommandLine()
	cfg.Version = cli.Version()
	cfg.Flags = cmd.Values()
	for _, name := range o.job.Names() {
		delete(cfg.Flags, name)
	}
	cfg.Flags[credentialsKey] = string(o.credentials.Mode())
	return nil
}

// resolveCredentials sets credentials and shared.
func (o *coordinatorOptions) resolveCredentials(cmd *cli.Command) (err error) {
	addrs := []string{o.listen, o.advertise, o.raftListen}
	for _, peer := range o.peers {
		_, addr, _ := strings.Cut(peer, "=")
		addrs = append(addrs, addr)
	}
	remote := slices.ContainsFunc(addrs, func(addr string) bool { return addr != "" && !cli.Loopback(addr) })

	// Only its own workers, and commands that are given its directory, know the random port of a local
	// job. Replicas are never such a job, because each would draw another secret.
	isLocalJob := o.local && !remote && len(o.peers) == 0 && strings.HasSuffix(o.listen, ":0")
	o.credentials, err = o.security.ForCoordinator(cmd, isLocalJob)
	if err != nil {
		return err
	}

	mode := o.credentials.Mode()
	o.shared = remote || mode == security.Certificate || mode == security.Secret || o.credentials.Token() != nil
	return nil
}

func newCoordinatorCommand(cfg *coordinator.Config, o *coordinatorOptions, log *cli.Log) *cli.Command {
	cmd := cli.NewCommand("dpt-coord", "[flags]",
		"Coordinate distributed training on a frozen model: wait for workers, assign batches, commit each step to "+
			"the raft log, evaluate, and write the adapter. The defaults depend on --recipe. "+
			"Without --model and --data, an embedded tiny model and dataset are used.")
	cmd.Short = "Coordinate distributed training"
	cmd.Common = []string{
		"nodes", "listen", "local", "gpus", "peers", "secret-file", "data", "task", "model", "method", "recipe",
		"bottleneck", "steps", "out", "dashboard", "dry-run",
	}
	cmd.Engines = model.Engines()

	o.job = flags.BindJob(cmd)

	g := cmd.Group("Cluster")
	g.Int(&cfg.Nodes, "nodes", "wait for `N` workers before training starts", cli.Between(1, 1<<12)).
		Alias("workers")
	g.Int(&cfg.MinNodes, "min-nodes", "train with at least `N` workers, even if fewer would be faster", cli.AtLeast(1))
	g.Duration(&cfg.WaitTimeout, "wait-timeout", "give up after this long without enough workers or replicas or "+
		"without progress in loading, or start if --min-nodes have joined", cli.AtLeast(time.Duration(0))).
		DefaultText("no limit, or 10m once most replicas have exited")
	g.Bool(&o.local, "local", "also start the workers on this machine")
	o.devices.Bind(g)
	flags.BindMixedNumerics(g, &cfg.AllowMixedNumerics)
	g.Bool(&cfg.Stay, "stay", "keep serving the status, the dashboard and the files when the job ends, instead of "+
		"exiting")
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
	g.Duration(&cfg.StepTimeout, "step-timeout", "limit the duration of an all-reduce, including the wait for the "+
		"slowest worker, and of a hung model call",
		cli.AtLeast(time.Second))

	o.security.BindCoordinator(cmd, cmd.Group("Security"))

	g = cmd.Group("Monitoring")
	o.http.BindDashboard(g)
	o.http.Bind(g)

	g = cmd.Group("Replicas")
	g.Strings(&o.peers, "peers",
		"replicate the job across the coordinators `ID=HOST:PORT,...`; pass the same 3 or 5 entries to "+
			"every replica", peerEntry).
		DefaultText("no replication")
	g.String(&o.peersDNS, "peers-dns", "derive --peers from the DNS `NAME` as STEM-0.NAME, STEM-1.NAME and so on, "+
		"like the pods of a StatefulSet or an indexed Job", dnsName).
		DefaultText("--peers")
	g.Int(&o.replicas, "replicas", "set the number of replicas for --peers-dns", cli.Between(1, 99))
	g.String(&o.id, "id", "set this replica's `ID` in --peers", cli.NotEmpty).
		DefaultText("the host name, with --peers-dns")
	g.String(&o.raftListen, "raft-listen", "listen for raft traffic on `ADDRESS`", cli.HostPort).
		DefaultText("this replica's entry in --peers, on all interfaces with TLS and remote peers")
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
		{Text: "Run one of three replicas, which share a secret:",
			Command: "dpt-coord --id a --peers a=h1:7071,b=h2:7071,c=h3:7071 --secret-file /etc/dpt/secret"},
	}
	return cmd
}

func bindOutput(cmd *cli.Command, cfg *coordinator.Config, o *coordinatorOptions, log *cli.Log) {
	g := cmd.Group("Output")
	g.String(&cfg.Out, "out", "write the adapter and metrics to `DIR`").
		DefaultText("runs/TASK").Alias("output-dir")
	g.String(&cfg.StateDir, "state-dir",
		"store the raft log and large trainer states in `DIR`; reuse it to resume").
		DefaultText("OUT/state")
	g.Bool(&cfg.Overwrite, "overwrite", "start over if --out holds a different job or, without --stay, an ended one; "+
		"replicas never do")
	g.Bool(&cfg.Resume, "resume", "continue the ended job in --out, or extend it to more --steps or --epochs; dpt "+
		"resume repeats a run's command with this flag")
	g.Bool(&o.dryRun, "dry-run", "print the settings and the cost of the job, without training it; the time is "+
		"measured only if this machine would run a worker")
	g.Bool(&cfg.LogExamples, "log-examples", "write each step's example ids to metrics.jsonl")
	log.Bind(g)
}
