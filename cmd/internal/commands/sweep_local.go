package commands

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker/launch"
)

// localSweep trains runs on workers of this machine. They stay for the next run, because loading the model
// takes far longer than the steps of a short one.
type localSweep struct {
	*sweeper
	machine localworkers.Machine // machine is measured before the workers take their memory.
	secret  security.Credentials
	// socket stays open between runs, so that no other program can take the workers' port.
	socket *net.TCPListener
	pool   *localworkers.Pool // pool is nil without workers.
}

func (f *sweeper) openLocal() (*localSweep, error) {
	secret, err := security.NewJobSecret()
	if err != nil {
		return nil, err
	}
	socket, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return nil, fmt.Errorf("listen for workers: %w", err)
	}
	machine := localworkers.Machine{Cores: runtime.GOMAXPROCS(0), Memory: sysmem.Available()}
	return &localSweep{sweeper: f, machine: machine, secret: secret, socket: socket}, nil
}

func (l *localSweep) close() {
	l.stopWorkers()
	_ = l.socket.Close() // Nothing was written to it.
}

func (l *localSweep) stopWorkers() {
	if l.pool != nil {
		l.pool.Close()
		l.pool = nil
	}
}

// train is a trainFunc.
func (l *localSweep) train(
	ctx context.Context, r *sweep.Trial, cfg coordinator.Config, onUpdate func(*coordpb.JobUpdate),
) error {
	model, err := cfg.FindModel(ctx, cfg.Settings.Model)
	if err != nil {
		return err
	}
	demand, err := demandOf(r.Spec, model)
	if err != nil {
		return err
	}
	nodes := cmp.Or(l.nodes, l.machine.Count(demand))

	secure, err := l.secret.Open(l.jobLogger)
	if err != nil {
		return err
	}
	listener, err := l.copySocket()
	if err != nil {
		return fmt.Errorf("listen for workers: %w", err)
	}
	defer listener.Close()
	withdraw, err := endpoints.Announce(r.Dir, []string{listener.Addr().String()}, l.secret.JobSecret())
	if err != nil {
		return err
	}
	defer withdraw()

	cfg.Flags["nodes"] = strconv.Itoa(nodes)
	for _, name := range []string{"gpus", "dtype", "engine", "threads"} {
		cfg.Flags[name] = l.cmd.Values()[name]
	}
	cfg.Nodes = nodes
	cfg.Listener = listener
	cfg.Credentials = secure.ServerCredentials("workers")
	cfg.WorkerAdvice = localworkers.Advice

	_, err = launch.Run(ctx, launch.Config{Config: cfg, RunWorker: l.workersOf(ctx, r, nodes), OnUpdate: onUpdate})
	if err != nil { // The next run must not inherit a worker's trouble.
		l.stopWorkers()
	}
	return err
}

// copySocket returns a listener that a coordinator may close.
func (l *localSweep) copySocket() (net.Listener, error) {
	file, err := l.socket.File()
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return net.FileListener(file)
}

// workersOf returns the function that runs a trial's n workers.
func (l *localSweep) workersOf(ctx context.Context, r *sweep.Trial, n int) launch.WorkerFunc {
	runner := func(flags ...string) launch.WorkerFunc {
		return localworkers.Runner(ctx, n, &l.devices, l.secret, l.log, l.stderr, flags...)
	}

	// A run that has begun may refuse this machine's numerics class. A worker that stays would retry forever.
	if r.File != nil {
		l.stopWorkers()
		return runner()
	}
	if l.pool == nil || l.pool.Size() != n {
		l.stopWorkers()
		l.pool = localworkers.NewPool(ctx, n, runner("--stay"))
	}
	return l.pool.Run
}

// demandOf returns what a job asks of its workers. One without a micro-batch would leave its cores idle.
func demandOf(spec job.Spec, model string) (demand localworkers.Demand, err error) {
	demand.MicroBatches = (spec.BatchSize + spec.MicroBatch - 1) / spec.MicroBatch
	demand.FineTunes = spec.FineTunes()
	demand.Parameters, err = countParameters(model)
	return demand, err
}

// countParameters returns the number of weights in a checkpoint, without reading them.
func countParameters(dir string) (count int64, err error) {
	weights, err := tiny.Opener(dir)()
	if err != nil {
		return 0, err
	}

	for _, name := range weights.Names() {
		elements := int64(1)
		for _, size := range weights.Shape(name) {
			elements *= int64(size)
		}
		count += elements
	}
	return count, weights.Close()
}
