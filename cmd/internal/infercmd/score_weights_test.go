package infercmd

import (
	"math"
	"path/filepath"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/t5"
)

// TestScoreWeightGrad checks that every weight has a gradient. The loss is a mean, so duplicating
// every line must not change it.
func TestScoreWeightGrad(t *testing.T) {
	dir := t.TempDir()
	line := `{"source": "premise: a", "target": "1"}` + "\n" + `{"source": "b", "target": "no"}` + "\n"
	once, twice := cmdtest.WriteFile(t, dir, "once", line), cmdtest.WriteFile(t, dir, "twice", line+line)
	read := func(data string) *checkpoint.File {
		out := filepath.Join(dir, filepath.Base(data)+".safetensors")
		cmdtest.MustRun(t, nil, "score", "--data", data, "--weight-grad", out)
		f, err := checkpoint.Open(out)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { f.Close() })
		return f
	}
	a, b := read(once), read(twice)
	cfg, err := t5.ParseConfig(testutil.ReadFile(t, cmdtest.ModelDir, "config.json"))
	if err != nil {
		t.Fatal(err)
	}
	params := cfg.Parameters(true)
	if len(a.Names()) != len(params) {
		t.Errorf("%d gradients, want one for each of %d weights", len(a.Names()), len(params))
	}
	for _, p := range params {
		var values [2][]float32
		for i, f := range []*checkpoint.File{a, b} {
			tensor, err := f.Tensor(p.Name)
			if err != nil {
				t.Fatal(err)
			}
			if values[i], err = tensor.Float32(); err != nil || len(values[i]) != p.Size() {
				t.Fatalf("%s: %d elements (%v), want %d", p.Name, len(values[i]), err, p.Size())
			}
		}
		var norm, diff float64
		for i, v := range values[0] {
			norm += float64(v) * float64(v)
			diff += math.Pow(float64(v-values[1][i]), 2)
		}
		if norm == 0 || diff > 1e-10*norm {
			t.Errorf("%s: the gradient's norm is %g, and %g away with everything twice",
				p.Name, math.Sqrt(norm), math.Sqrt(diff))
		}
	}
	for _, bad := range [][]string{
		{"--adapter", cmdtest.WritePrompt(t, dir, "p.safetensors", cmdtest.NewPrompt(t))},
		{"--logits", filepath.Join(dir, "x")},
	} {
		args := append([]string{"score", "--data", once, "--weight-grad", filepath.Join(dir, "x")}, bad...)
		if code, _, _ := cmdtest.Run(t, nil, args...); code != 2 {
			t.Errorf("%v: exit %d, want 2", bad, code)
		}
	}
}
