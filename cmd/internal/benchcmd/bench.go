package benchcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/device"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/cmd/internal/usage"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/modelref"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/meter"
	"github.com/dptune/dpt/model/t5"
)

// New returns the "dpt bench" command.
func New() *cli.Command {
	cmd := cli.NewParent("dpt bench",
		"Measures training steps (a batch's losses, and their gradient with respect to the prompt), or "+
			"loading. Beside a step's speed it prints the engine's own limit, measured in the same run on the same "+
			"products, and where the time went.")
	cmd.Short = "Benchmark training steps and model loading"
	cmd.Examples = []cli.Example{{Command: "dpt bench step --shape t5-base --batch 8 --source-length 256"}}
	cmd.Add("Commands", stepCommand(), dataCommand(), loadCommand())
	return cmd
}

const embeddedShape = "tiny"

// optimizations are the names that --without switches off.
var optimizations = []string{
	"ragged", "frozen", "packing", "absorption", "first-layer", "fused", "target-projection", "shared-passes",
}

// benchFlags are the flags that all measurements share.
type benchFlags struct {
	model      string
	shape      string
	prompt     int
	batch      int
	microBatch int // 0: the whole batch
	without    []string
	device     device.Flags
	passes     int
	time       time.Duration
	noLimit    bool
	json       bool
	options    model.Options
	line       *progress.Line // says what is measured now
}

// bindModel adds the flags that come before a command's own flags.
func (f *benchFlags) bindModel(cmd *cli.Command) {
	f.shape, f.prompt, f.batch = "t5-base", 100, 8
	g := cmd.Group("Model")
	shapes := append(t5.Shapes(), embeddedShape)
	g.Choice(&f.shape, "shape", "`NAME` of an architecture, with random weights: "+strings.Join(t5.Shapes(), ", ")+
		"; or "+embeddedShape+", the embedded model", shapes...)
	g.String(&f.model, "model", "measured instead, "+models.Usage, models.Check)
	g.Int(&f.prompt, "prompt-length", "virtual tokens", cli.AtLeast(1))
	g.Int(&f.batch, "batch", "examples in a step", cli.AtLeast(1))
	g.Int(&f.microBatch, "micro-batch", "examples in a micro-batch, each of which has a gradient of its own; 0 is "+
		"the whole batch", cli.AtLeast(0))
}

// bindMeasurement adds the flags that come after a command's own flags.
func (f *benchFlags) bindMeasurement(cmd *cli.Command) {
	f.time = 10 * time.Second
	f.device.Bind(cmd.Group("Engine"))
	g := cmd.Group("Measurement")
	g.Strings(&f.without, "without", "switch off the optimization `NAME,...`: ragged (sources are padded to "+
		"--source-length, as the paper's code does), frozen (the gradients of all weights are computed too; this "+
		"also switches off absorption and first-layer), packing (weights lie row by row; engine onednn), absorption "+
		"(of short targets' cross-attention), first-layer (what the first encoder layer need not compute), fused "+
		"(residual additions are passes of their own; attention stays one kernel), target-projection (logits are "+
		"computed at padding too, up to the batch's longest target, so that targets of one length cost the same), "+
		"shared-passes (each micro-batch is computed by itself)",
		cli.OneOf(optimizations...))
	g.Duration(&f.time, "time", "measure for `TIME`, and at least three passes", cli.MoreThan(time.Duration(0)))
	g.Int(&f.passes, "passes", "measure `N` passes over the batches instead; 0 goes by --time", cli.AtLeast(0))
	g.Bool(&f.noLimit, "no-limit", "leave out the engine's limit, which takes longer than a few passes")
	cmd.Group("Output").Bool(&f.json, "json", "print one JSON object rather than tables")
}

// check checks the flags together, and finds the model. Call it after Parse.
func (f *benchFlags) check(ctx context.Context, cmd *cli.Command, std cli.IO) (err error) {
	if f.model != "" && cmd.Changed("shape") {
		return cmd.Usagef("--model %s and --shape %s, want one of them", f.model, f.shape)
	}
	if f.options, err = f.device.Options(cmd); err != nil {
		return err
	}
	if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
		return err
	}
	f.options.DisableAbsorption = slices.Contains(f.without, "absorption")
	f.options.DisableFirstLayer = slices.Contains(f.without, "first-layer")
	return f.options.Check()
}

func (f *benchFlags) padded() bool { return slices.Contains(f.without, "ragged") }

// bench is an open model whose engine is measured.
type bench struct {
	*model.Backbone
	meter  *meter.Engine
	prompt []float32
	loaded time.Duration
}

// open loads the model, or makes one with random weights.
func (f *benchFlags) open(std cli.IO) (*bench, error) {
	b := &bench{}
	f.line = progress.NewLine(std.Err)
	f.line.Draw(0, 0, "loading "+cmp.Or(f.model, f.shape))
	f.options.Wrap = func(e engine.Engine) engine.Engine {
		b.meter = meter.New(e)
		return b.meter
	}
	began := time.Now()
	var err error
	switch {
	case f.model != "":
		b.Backbone, err = modelref.Open(f.model, f.options)
	case f.shape == embeddedShape:
		b.Backbone, err = modelref.Open("", f.options)
	default:
		b.Backbone, err = model.OpenRandom(f.shape, 1, f.options)
	}
	if err != nil {
		return nil, err
	}
	b.loaded = time.Since(began)
	r := rand.New(rand.NewPCG(1, 1))
	b.prompt = make([]float32, f.prompt*b.Dim())
	for i := range b.prompt {
		b.prompt[i] = float32(r.NormFloat64())
	}
	return b, nil
}

// randomPair is a pair of the given lengths with ids from vocab.
func randomPair(r *rand.Rand, source, target, vocab int) model.Pair {
	ids := make([]int32, source+target)
	for i := range ids {
		ids[i] = int32(r.IntN(vocab))
	}
	return model.Pair{Source: ids[:source:source], Target: ids[source:]}
}

// run measures batches and writes the report.
func (f *benchFlags) run(ctx context.Context, b *bench, what string, batches [][]model.Pair, w io.Writer) error {
	if len(batches) == 0 {
		return errors.New("no batch to measure")
	}
	report, err := f.measure(ctx, b, batches)
	f.line.Stop()
	if err != nil {
		return err
	}
	if f.microBatch > 0 {
		what += fmt.Sprintf(", in micro-batches of %d", f.microBatch)
	}
	report.What, report.Without = what, f.without
	if f.json {
		return report.writeJSON(w)
	}
	_, err = io.WriteString(w, report.text())
	return err
}

// measure runs passes over batches: first warm-up passes, then those that count. The warm-up takes
// at least two steps. The first one finds how much memory the engine needs, and the second is the
// first one in memory of that size.
func (f *benchFlags) measure(ctx context.Context, b *bench, batches [][]model.Pair) (*benchReport, error) {
	pass := func() (time.Duration, error) {
		began := time.Now()
		for i, pairs := range batches {
			if ctx.Err() != nil {
				return 0, context.Cause(ctx)
			}
			if err := f.step(b, pairs); err != nil {
				return 0, fmt.Errorf("batch %d: %w", i, err)
			}
		}
		return time.Since(began), nil
	}
	usage.ResetPeak()
	f.line.Draw(0, 0, "warming up")
	for steps := 0; steps < 2; steps += len(batches) {
		if _, err := pass(); err != nil {
			return nil, err
		}
	}
	b.meter.Reset()
	var times []time.Duration
	var total time.Duration
	var peak int64
	var isolated *meter.Isolated
	// The limit is measured twice, in the middle of the passes and after them, so that both see the
	// same machine.
	limit := min(f.time, 3*time.Second) / 2
	for {
		took, err := pass()
		if err != nil {
			return nil, err
		}
		times = append(times, took)
		total += took
		n := len(times)
		if isolated == nil && (f.passes > 0 && 2*n >= f.passes || f.passes == 0 && n >= 2 && 2*total >= f.time) {
			peak = usage.PeakResident() // before the memory of isolated products
			isolated = b.meter.Isolate()
			if !f.noLimit {
				f.line.Draw(0, 0, "measuring the engine's limit")
				isolated.Run(limit)
			}
		}
		if f.passes > 0 {
			f.line.Draw(int64(n), int64(f.passes), fmt.Sprintf("pass %d of %d", n, f.passes))
		} else {
			f.line.Draw(int64(total), int64(f.time), format.Count(n, "pass"),
				fmt.Sprintf("%s of %s", format.Duration(total.Seconds()), format.Duration(f.time.Seconds())))
		}
		if f.passes > 0 && n >= f.passes || f.passes == 0 && n >= 3 && total >= f.time {
			break
		}
	}
	if !f.noLimit {
		f.line.Draw(0, 0, "measuring the engine's limit again")
		isolated.Run(limit)
	}
	report := newReport(b, batches, times)
	report.PeakBytes = peak
	report.setLimits(isolated.Limits())
	if !b.meter.Wait(true) {
		report.setParts(b.meter.Entries(), times)
		return report, nil
	}
	// An accelerator's ops show their times in a pass that waits for each.
	defer b.meter.Wait(false)
	report.DeviceBytes = b.DeviceMemory()
	b.meter.Reset()
	took, err := pass()
	if err != nil {
		return nil, err
	}
	report.setParts(b.meter.Entries(), []time.Duration{took})
	return report, nil
}

// step computes the gradient of every micro-batch of a batch, all in one call unless that is
// switched off.
func (f *benchFlags) step(b *bench, pairs []model.Pair) error {
	size := f.microBatch
	if size == 0 {
		size = len(pairs)
	}
	microBatches := slices.Collect(slices.Chunk(pairs, size))
	perCall := len(microBatches)
	if slices.Contains(f.without, "shared-passes") {
		perCall = 1
	}
	for call := range slices.Chunk(microBatches, perCall) {
		if _, _, err := b.LossGrads(b.prompt, call); err != nil {
			return err
		}
	}
	return nil
}

// withoutText lists what was switched off, "nothing" where nothing was.
func withoutText(without []string) string {
	if len(without) == 0 {
		return "nothing"
	}
	return strings.Join(without, ", ")
}
