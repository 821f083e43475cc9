package model

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
)

const auto = "auto"

// cudaEngine is the name of the only engine that defaults to bfloat16. On CPUs, float32 lets any
// machines share a job.
const cudaEngine = "cuda"

// Data types of matmul operands.
const (
	f32  = "f32"
	bf16 = "bf16"
)

// builtin describes a compiled-in engine.
type builtin struct {
	name   string
	dtypes []string
	gpu    bool
	open   func(o Options, dtype string) (engine.Engine, error)
}

// builtins returns the compiled-in engines, fastest first.
func builtins() []builtin {
	return slices.Concat(gpuEngines(), cpuEngines(), []builtin{{name: "portable", dtypes: []string{f32},
		open: func(o Options, _ string) (engine.Engine, error) {
			return portable.New[float32](o.Threads), nil
		}}})
}

// Engines returns the names of the compiled-in engines, fastest first.
func Engines() []string {
	var names []string
	for _, b := range builtins() {
		names = append(names, b.name)
	}
	return names
}

// DTypes returns the valid values of Options.DType other than "auto". Not every engine supports all
// of them.
func DTypes() []string { return []string{f32, bf16} }

// FastBF16 names the instructions that make the cpu engine faster in bfloat16 than in float32 on this
// machine: "AMX", "AVX-512 BF16", or none. A sandbox may still forbid AMX.
func FastBF16() string { return fastBF16() }

// warnIfSlowBF16 warns if the user has chosen bfloat16 where it is known to be slower than float32.
func warnIfSlowBF16(e engine.Engine, o Options) {
	cpu, ok := e.(interface{ SlowBF16() string })
	if ok && o.DType == bf16 && cpu.SlowBF16() != "" {
		o.logger().Warn("bf16 is slower than f32 on this machine; use the default dtype", "reason", cpu.SlowBF16())
	}
}

// EngineError reports that loading failed because of the engine or its device, and not because of
// the model's files.
type EngineError struct {
	Engine string
	Err    error
}

func (e *EngineError) Error() string { return fmt.Sprintf("engine %s: %v", e.Engine, e.Err) }
func (e *EngineError) Unwrap() error { return e.Err }

// ErrOutOfMemory reports that even a single example does not fit in GPU memory.
var ErrOutOfMemory = engine.ErrOutOfMemory

// ErrNoFallback reports that a GPU does not start, and that Options.NoFallback rules out the CPU.
var ErrNoFallback = errors.New("this machine's GPU does not start")

// IsDeviceError reports whether a call failed because of the GPU, and not because of its inputs.
func IsDeviceError(err error) bool {
	return errors.As(err, new(*engine.DeviceError)) || errors.As(err, new(*EngineError)) ||
		errors.Is(err, ErrOutOfMemory) || errors.Is(err, fault.ErrGPULost)
}

// Check verifies that this build and machine support the options, without loading a model. If the
// options require a GPU to work, it briefly opens that GPU.
func (o Options) Check() error {
	found, err := o.candidates()
	if err != nil {
		return err
	}
	mayFallBack := len(found) > 1 && !o.NoFallback
	if !found[0].gpu || mayFallBack {
		return nil
	}

	o.Logger = slog.New(slog.DiscardHandler) // Loading a model repeats any warnings.
	e, err := OpenEngine(o)
	if err != nil {
		return err
	}
	return e.Close()
}

func (o Options) autoDType() bool { return o.DType == "" || o.DType == auto }

// dtypeOn returns the dtype to request from an engine. If the choice is automatic, a GPU without
// bfloat16 uses float32 instead.
func (o Options) dtypeOn(engineName string) string {
	jobEngine, jobDType := splitNumerics(o.JobNumerics)
	switch {
	case !o.autoDType():
		return o.DType
	case jobEngine == engineName && slices.Contains(DTypes(), jobDType):
		return jobDType
	case engineName == cudaEngine:
		return bf16
	default:
		return f32
	}
}

// denseBF16 reports whether the job's class is the one that multiplies zeros too; see cpu.Options.
func (o Options) denseBF16() bool { return strings.HasSuffix(o.JobNumerics, "/avx512bf16") }

// splitNumerics returns the engine and the dtype with which a numerics class starts.
func splitNumerics(numerics string) (engineName, dtype string) {
	engineName, rest, _ := strings.Cut(numerics, "/")
	dtype, _, _ = strings.Cut(rest, "/")
	return engineName, dtype
}

// candidates returns the matching engines, fastest first.
func (o Options) candidates() ([]builtin, error) {
	if !o.autoDType() && !slices.Contains(DTypes(), o.DType) {
		return nil, fmt.Errorf("dtype %q, want %s or one of %s", o.DType, auto, strings.Join(DTypes(), ", "))
	}
	if o.Threads < 0 {
		return nil, fmt.Errorf("%d threads, want 0 (one per CPU) or more", o.Threads)
	}
	if o.Device.kind == deviceGPU && len(gpuEngines()) == 0 {
		return nil, fmt.Errorf("%s: %w", o.Device, ErrNoCUDA)
	}

	var found []builtin
	anyEngine := o.Engine == "" || o.Engine == auto
	engineExists := anyEngine
	deviceFits := false
	for _, b := range builtins() {
		if !anyEngine && b.name != o.Engine {
			continue
		}
		engineExists = true
		if !o.Device.has(b) {
			continue
		}
		deviceFits = true
		if slices.Contains(b.dtypes, o.dtypeOn(b.name)) {
			found = append(found, b)
		}
	}

	if !engineExists {
		return nil, fmt.Errorf("engine %q: this build has %s%s",
			o.Engine, strings.Join(Engines(), ", "), withoutCPU)
	}
	if !deviceFits {
		return nil, fmt.Errorf("engine %s on device %s is not supported; specify only one of them",
			o.Engine, o.Device)
	}

	if len(found) == 0 {
		var have []string
		for _, b := range builtins() {
			have = append(have, fmt.Sprintf("%s (%s)", b.name, strings.Join(b.dtypes, ", ")))
		}
		name := o.Engine
		if name == "" {
			name = auto
		}
		return nil, fmt.Errorf("dtype %s with engine %s: this build has %s%s",
			o.DType, name, strings.Join(have, ", "), withoutCPU)
	}

	return found, nil
}

// newEngine opens the first candidate that works on this machine. If the engine was selected
// automatically, why is a parenthesized explanation.
func newEngine(o Options) (_ engine.Engine, why string, _ error) {
	found, err := o.candidates()
	if err != nil {
		return nil, "", err
	}

	reason := "fastest available" + withoutCPU
	b := found[0]
	e, err := b.open(o, o.dtypeOn(b.name))
	for _, next := range found[1:] {
		if err == nil {
			break
		}

		failed := &EngineError{b.name, err}
		reason = fmt.Sprintf("fallback after %v", failed)
		switch {
		case errors.Is(err, engine.ErrNoDriver): // This is normal, so omit the advice.
			reason = engine.ErrNoDriver.Error()
		case !b.gpu || errors.Is(err, engine.ErrNoGPU):
		case o.NoFallback:
			return nil, "", &EngineError{b.name, fmt.Errorf("%w: %w", ErrNoFallback, err)}
		default:
			o.logger().Warn("the GPU does not start; using the CPU", "reason", err)
		}

		b = next
		e, err = b.open(o, o.dtypeOn(b.name))
	}
	if err != nil {
		return nil, "", &EngineError{b.name, err}
	}

	if o.Engine == "" || o.Engine == auto {
		why = " (" + auto + ": " + reason + ")"
		if !b.gpu && cpuEngines() == nil {
			o.logger().Warn("this build has no native CPU engine, and is about seven times slower; " +
				"rebuild with GCC 16 and CGO_ENABLED=1")
		}
	}
	return e, why, nil
}
