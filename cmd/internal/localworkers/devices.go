package localworkers

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strconv"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
)

// Devices holds --gpus, --dtype, --engine and --threads for local workers.
type Devices struct {
	gpus    int
	dtype   string
	engine  string
	threads int
}

// Bind adds the flags to the group.
func (d *Devices) Bind(g *cli.Group) {
	d.dtype = "auto"
	d.engine = "auto"
	g.IntWithHint(&d.gpus, "gpus", "run one local worker on each of the first `N` GPUs; requires make gpu",
		"pass the number of GPUs, and choose them with CUDA_VISIBLE_DEVICES",
		cli.Between(0, 64)).DefaultText("the CPU")
	g.Choice(&d.dtype, "dtype", "compute matmuls on local workers in `TYPE`: f32, bf16 or auto, which is the "+
		"running job's, or else bf16 on a GPU that supports it", append(model.DTypes(), "auto")...)
	g.String(&d.engine, "engine", "run local workers on engine `NAME`: auto, cpu, portable, or cuda if built in")
	g.Int(&d.threads, "threads", "use `N` CPU threads per local worker; does not affect results", cli.AtLeast(0)).
		DefaultText("an equal share of the cores")
}

// Check validates the flags and defaults *nodes to the number of GPUs. local reports whether the
// command starts workers.
func (d *Devices) Check(cmd *cli.Command, nodes *int, local bool) error {
	if !local {
		return cmp.Or(
			cmd.Refuse("without local workers; pass --gpu N to each dpt-worker instead", "gpus"),
			cmd.Refuse("without local workers; pass it to each dpt-worker instead", "dtype", "engine", "threads"))
	}

	switch {
	case d.gpus > 0 && !cmd.Changed("nodes"):
		*nodes = d.gpus
	case d.gpus > 0 && *nodes != d.gpus:
		return cmd.Usagef("--gpus %d and --nodes %d, want one worker for each GPU", d.gpus, *nodes)
	}

	return nil
}

// Start briefly opens the first worker's device, so that a job without one fails before it loads. It waits
// as [flags.AwaitDevice] does.
func (d *Devices) Start(ctx context.Context, limit time.Duration, logger *slog.Logger) error {
	_, err := flags.AwaitDevice(ctx, limit, logger, func() (any, error) { return nil, d.Options(0).Check() })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if d.gpus > 0 && !errors.Is(err, model.ErrNoCUDA) && err != nil {
		return &FailedError{err}
	}
	return fault.Permanent(err)
}

// Options returns the engine options of worker i.
func (d *Devices) Options(i int) model.Options {
	o := model.Options{Device: model.CPU, Engine: d.engine, DType: d.dtype, Threads: d.threads}
	if d.gpus > 0 {
		o.Device = model.GPU(i)
	}
	return o
}

// args returns the engine flags of worker i of n.
func (d *Devices) args(i, n int) []string {
	args := []string{"--dtype", d.dtype, "--engine", d.engine}
	if d.gpus > 0 {
		return append(args, "--gpu", strconv.Itoa(i))
	}
	threads := d.threads
	if threads == 0 {
		threads = threadsOf(i, n, runtime.GOMAXPROCS(0))
	}
	return append(args, "--cpu", "--threads", strconv.Itoa(threads))
}
