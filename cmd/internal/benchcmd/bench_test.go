package benchcmd

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/bench"
	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

func benchJSON(t *testing.T, args ...string) bench.Report {
	t.Helper()
	args = append([]string{"bench"}, args...)
	out := cmdtest.MustRun(t, nil, append(args, "--model", cmdtest.ModelDir, "--prompt-length", "4", "--cpu",
		"--threads", "2",
		"--passes", "2", "--time", "5ms", "--json")...)
	var r bench.Report
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatalf("%q: %v", out, err)
	}
	return r
}

func TestBenchStep(t *testing.T) {
	shape := []string{"step", "--batch", "3", "--source-length", "30", "--target-length", "2"}
	r := benchJSON(t, shape...)
	if r.Passes != 2 || r.Examples != 3 || r.Tokens != 3*32 || r.PromptTokens != 4 || len(r.Lengths) != 1 ||
		r.Lengths[0][2] != [2]int{30, 2} {
		t.Errorf("2 passes of 3 examples of 30+2 tokens are reported as %+v", r)
	}
	if !cmdtest.Near(r.ExamplesPerSecond, 3/r.PassSeconds, 1e-9) || r.FastestSeconds > r.PassSeconds ||
		!cmdtest.Near(r.LimitShare, r.DoneGFLOPs/(1-r.SparseShare)/r.LimitGFLOPs, 1e-9) || r.LimitGFLOPs <= 0 {
		t.Errorf("inconsistent report: %+v", r)
	}
	if !cmdtest.Near(r.MedianOfFastest, r.DoneGFLOPs/(1-r.SparseShare)/r.FastestGFLOPs, 1e-9) ||
		!cmdtest.Near(r.FastestShare*r.FastestSeconds, r.MedianOfFastest*r.PassSeconds, 1e-9) ||
		r.FastestGFLOPs < r.LimitGFLOPs {
		t.Errorf("fastest times do not fit: %+v", r)
	}
	var share float64
	parts := make(map[string]bool)
	for _, p := range r.Parts {
		share += p.Share
		parts[p.Part] = true
	}
	if !cmdtest.Near(share, 1, 1e-9) || !parts["encoder forward"] || !parts["encoder backward"] ||
		!parts["decoder backward"] || !parts["loss"] || !parts["prompt graph"] || len(r.StepSeconds) != 2 {
		t.Errorf("parts %+v are %v of the time, want all of it", r.Parts, share)
	}
	all := r.DoneGFLOPs * r.PassSeconds
	for _, saving := range []string{"absorption", "first-layer"} {
		r := benchJSON(t, append(shape, "--without", saving)...)
		if done := r.DoneGFLOPs * r.PassSeconds; done <= all*1.001 || len(r.Without) != 1 {
			t.Errorf("without %s %v GFLOPs are done in a pass, with it %v", saving, done, all)
		}
	}
	// Micro-batches in one call share the first layer's projections of the prompt.
	micro := append(slices.Clone(shape), "--micro-batch", "1")
	together := benchJSON(t, micro...)
	apart := benchJSON(t, append(micro, "--without", "shared-passes")...)
	if done := apart.DoneGFLOPs * apart.PassSeconds; together.DoneGFLOPs*together.PassSeconds >= done ||
		!strings.HasSuffix(together.What, "in micro-batches of 1") {
		t.Errorf("micro-batches together: %+v; one by one: %+v", together, apart)
	}
	text := cmdtest.MustRun(t, nil, "bench", "step", "--shape", "tiny", "--batch", "1", "--source-length", "5",
		"--passes", "1", "--time", "5ms")
	for _, want := range []string{
		"examples/s", "utilization (median)", "utilization (fastest)", "encoder backward",
		"disabled               none",
	} {
		if !strings.Contains(text, want) {
			t.Errorf("the tables lack %q:\n%s", want, text)
		}
	}
}

func TestBenchUsage(t *testing.T) {
	for args, want := range map[string]string{
		"":                                 "no command given, want step or help",
		"fast":                             "unknown command fast, want step or help",
		"step --shape t5-xxl":              "--shape t5-xxl: want t5-small",
		"step --model . --shape tiny":      "--model . and --shape tiny are mutually exclusive",
		"step --without speed":             "want absorption, first-layer or shared-passes",
		"step --micro-batch -1":            "--micro-batch -1: want at least 0",
		"step --batch 0":                   "--batch 0: want at least 1",
		"step --shape tiny --time -1s":     "want more than 0s",
		"step --max-memory -1":             "--max-memory -1: want",
		"step --cpu --gpu 1 --shape tiny":  "--gpu 1 and --cpu",
		"step --shape tiny --tokenizer ab": "unknown flag --tokenizer",
	} {
		code, out, errs := cmdtest.Run(t, nil, strings.Fields("bench "+args)...)
		if code != cli.ExitUsage || out != "" || strings.Count(errs, "\n") != 1 || !strings.Contains(errs, want) {
			t.Errorf("dpt bench %s: exit %d, stderr %q, want %q", args, code, errs, want)
		}
	}
}
