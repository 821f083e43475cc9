package sweepcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"runtime"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/cmd/internal/flags/security"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker/launch"
)

// trainLocally is a trainFunc. Like dpt train, it gives the run a coordinator and a state of its own,
// so that dpt resume can continue it.
func (f *sweeper) trainLocally(ctx context.Context, r *run, onUpdate func(*coordpb.JobUpdate)) (*coordpb.Job, error) {
	release, err := outputs.Claim(r.dir)
	if err != nil {
		return nil, err
	}
	defer release()

	s := r.settings
	if err := jobflags.FindFiles(ctx, &s, f.jobLogger, f.stderr); err != nil {
		return nil, err
	}
	machine := localworkers.Machine{Cores: runtime.GOMAXPROCS(0), Memory: sysmem.Available()}
	demand, err := demandOf(r.spec, s.Model)
	if err != nil {
		return nil, err
	}
	nodes := cmp.Or(f.nodes, machine.Count(demand))

	credentials, err := security.NewJobSecret()
	if err != nil {
		return nil, err
	}
	secure, err := credentials.Open(f.jobLogger)
	if err != nil {
		return nil, err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, fmt.Errorf("listen for workers: %w", err)
	}
	defer listener.Close()
	withdraw, err := endpoints.Announce(r.dir, []string{listener.Addr().String()}, credentials.JobSecret())
	if err != nil {
		return nil, err
	}
	defer withdraw()

	recorded := r.point.With("nodes", strconv.Itoa(nodes))
	for _, name := range []string{"gpus", "dtype", "engine", "threads"} {
		recorded[name] = f.cmd.Values()[name]
	}

	_, err = launch.Run(ctx, launch.Config{
		Config: coordinator.Config{
			Settings: s, Out: r.dir, Flags: recorded, Resume: r.file != nil && r.file.Failure != "",
			Nodes: nodes, Listener: listener, CommitWindow: coordinator.MaxCommitWindow,
			Credentials: secure.ServerCredentials("workers"), WorkerAdvice: localworkers.Advice,
			Version: cli.Version(), Logger: f.jobLogger,
		},
		RunWorker: localworkers.Runner(ctx, nodes, &f.devices, credentials, f.log, f.stderr),
		OnUpdate:  onUpdate,
	})
	if _, failed := errors.AsType[*outputs.FailedError](err); err != nil && !failed {
		return nil, err
	}
	return outputs.ReadJob(r.dir)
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
