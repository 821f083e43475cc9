package commands

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
)

// examineDefaultDevice is examineDevice for a user who has named none, so having several is no problem.
func examineDefaultDevice(ctx context.Context, device *flags.Device, log io.Writer) []finding {
	if n := model.GPUs(); n > 1 {
		detail := fmt.Sprintf("%d GPUs are visible; check each one with --gpu N --model MODEL", n)
		return []finding{{machine: "device", detail: detail}}
	}
	return examineDevice(ctx, device, "", log)
}

// examineDevice opens the device that a worker with these flags would use. If a model is named, it
// also compares that model's results with the CPU's.
func examineDevice(ctx context.Context, device *flags.Device, modelName string, log io.Writer) []finding {
	options, err := device.WorkerOptions()
	if err != nil {
		return []finding{{"device", "cannot be used", err.Error()}}
	}

	// Loading the model repeats the engine's warnings.
	options.Logger = cli.Log{Quiet: true}.Logger(log)
	if modelName != "" {
		options.Logger = cli.DefaultLog().Logger(io.Discard)
	}
	engine, err := model.OpenEngine(options)
	if err != nil {
		return []finding{{"device", "cannot be used", err.Error()}}
	}
	opened := finding{machine: "device", detail: engine.Name()}
	engine.Close()

	if modelName == "" {
		opened.detail += " starts; add --model to check its results"
		return []finding{opened}
	}
	return append([]finding{opened}, examineModel(ctx, modelName, options, log)...)
}

// examineModel reports the comparisons of [model.Verify].
func examineModel(ctx context.Context, name string, options model.Options, log io.Writer) (all []finding) {
	options.Logger = cli.DefaultLog().Logger(log)
	options.Interrupted = func() bool { return ctx.Err() != nil }
	dir, err := flags.FindModel(ctx, name, options.Logger, log)
	if err == nil && dir == "" { // The comparison reads a directory, which the embedded model lacks.
		if dir, err = os.MkdirTemp("", "dpt-model-"); err == nil {
			defer os.RemoveAll(dir)
			err = os.CopyFS(dir, tiny.FS())
		}
	}
	if err != nil {
		return []finding{{"model", "was not compared", err.Error()}}
	}

	options.Logger.Info("comparing the device with the CPU, which can take a few minutes", "model", name)
	verification, err := model.Verify(dir, options)
	if verification.Numerics != "" {
		all = append(all, finding{machine: "numerics", detail: verification.Numerics})
	}
	all = append(all, examineChecks(verification)...)

	if errors.Is(err, model.ErrOutOfMemory) {
		return append(all, finding{"model", err.Error(), "stop other processes on this GPU, or lower --max-memory"})
	}
	if err != nil {
		return append(all, finding{"model", "failed", err.Error()})
	}
	return all
}

// examineChecks tells a faulty device from a model that amplifies the rounding errors of a correct one.
func examineChecks(v model.Verification) (all []finding) {
	remedy := "do not train with this device and dtype, and report this output"
	isFault := func(c model.Check) bool { return !c.Passed && !c.Accumulated }
	if !slices.ContainsFunc(v.Checks, isFault) && strings.Contains(v.Numerics, "/bf16/") {
		remedy = "each op is correct, but this model needs more precision; pass --dtype f32"
	}

	for _, check := range v.Checks {
		f := finding{machine: check.Subject, detail: check.Detail}
		if !check.Passed {
			f.remedy = remedy
		}
		all = append(all, f)
	}
	return all
}
