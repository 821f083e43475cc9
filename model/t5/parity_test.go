package t5

import (
	"encoding/json"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/engine/portable"
)

// golden is one directory of model/parity/testdata: what Transformers computes for a tiny random
// T5.
type golden struct {
	dir     string
	pairs   []Pair
	maxNew  int
	prompt  []float32
	want    map[string]goldenRun
	tensors *checkpoint.File
}

// goldenRun is an entry of expected.json.
type goldenRun struct {
	Loss   float64   `json:"loss"`
	Losses []float64 `json:"losses"`
	Tokens []int     `json:"tokens"`
	Greedy [][]int32 `json:"greedy"`
}

func readJSON(t *testing.T, path string, v any) {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, v), path)
}

func openGolden(t *testing.T, version string) golden {
	t.Helper()
	g := golden{dir: filepath.Join("..", "parity", "testdata", version)}
	var batch struct {
		Pairs []struct{ Source, Target []int32 }
		Max   int `json:"max_new_tokens"`
	}
	readJSON(t, filepath.Join(g.dir, "batch.json"), &batch)
	for _, p := range batch.Pairs {
		g.pairs = append(g.pairs, Pair{Source: p.Source, Target: p.Target})
	}

	g.maxNew = batch.Max
	readJSON(t, filepath.Join(g.dir, "expected.json"), &g.want)
	p, err := adapter.Read(filepath.Join(g.dir, "prompt.safetensors"))
	require.NoError(t, err)
	g.prompt = p.Embeddings
	g.tensors, err = checkpoint.Open(filepath.Join(g.dir, "expected.safetensors"))
	require.NoError(t, err)
	t.Cleanup(func() { g.tensors.Close() })

	return g
}

func (g golden) tensor(t *testing.T, name string) []float32 {
	t.Helper()
	ts, err := g.tensors.Tensor(name)
	require.NoError(t, err)
	data, err := ts.Float32()
	require.NoError(t, err)
	return data
}

// variants lists options that may change only rounding. A limit of 1 forces one pass per example.
var variants = map[string]Options{
	"": {}, "no absorption": {NoAbsorption: true}, "no first layer": {NoFirstLayer: true}, "one by one": {MaxElems: 1},
}

// load opens the golden's model on an engine in F.
func load[F portable.Float](t *testing.T, dir string, threads int, opt Options) *Model {
	t.Helper()
	ckpt, err := checkpoint.OpenModel(dir)
	require.NoError(t, err)
	t.Cleanup(func() { ckpt.Close() })
	cfg, err := ParseConfig(ckpt.Config())
	require.NoError(t, err)
	eng := portable.New[F](threads)
	t.Cleanup(func() { eng.Close() })
	m, err := New(eng, cfg, ckpt, opt)
	require.NoError(t, err)
	return m
}

// maxDiff is the largest absolute difference.
func maxDiff(got, want []float32) float64 {
	var d float64
	for i := range want {
		d = max(d, math.Abs(float64(got[i])-float64(want[i])))
	}
	return d
}

// relDiff is |got - want| / |want| in the 2-norm.
func relDiff(got []float64, want []float32) float64 {
	var d, n float64
	for i := range want {
		d += (got[i] - float64(want[i])) * (got[i] - float64(want[i]))
		n += float64(want[i]) * float64(want[i])
	}
	return math.Sqrt(d / n)
}

// TestParityWithTransformers compares the model with goldens that Transformers and PyTorch made,
// with and without a prompt.
func TestParityWithTransformers(t *testing.T) {
	for _, version := range []string{"v10", "v11"} {
		g := openGolden(t, version)
		sources := make([][]int32, len(g.pairs))
		for i, p := range g.pairs {
			sources[i] = p.Source
		}
		for variant, opt := range variants {
			testParity(t, g, load[float32](t, g.dir, 2, opt), sources, strings.TrimSuffix(version+"/"+variant, "/"))
		}
	}
}

func testParity(t *testing.T, g golden, m *Model, sources [][]int32, name string) {
	for _, run := range []string{"prompt", "plain"} {
		t.Run(name+"/"+run, func(t *testing.T) {
			prompt := g.prompt
			want := g.want[run]
			if run == "plain" {
				prompt = nil
			}
			enc, err := m.encoded(prompt, g.pairs)
			require.NoError(t, err)
			d := maxDiff(enc, g.tensor(t, run+".encoder"))
			assert.LessOrEqualf(t, d, 1e-4, "encoder output differs by %.2g", d)

			logits, err := m.Logits(adapter.Weights{Prompt: prompt}, g.pairs)
			require.NoError(t, err)
			d = maxDiff(slices.Concat(logits...), g.tensor(t, run+".logits"))
			assert.LessOrEqual(t, d, 1e-4, "difference of the logits")
			t.Logf("logits differ by %.2g", d)

			losses := make([]float64, len(g.pairs))
			grad := make([]float64, len(prompt))
			require.NoError(t, m.LossGrad(prompt, g.pairs, losses, grad))
			checkLosses(t, losses, want)
			scored := make([]float64, len(g.pairs))
			require.NoError(t, m.Score(prompt, g.pairs, scored))
			assert.Equal(t, losses, scored, "want equal bits")

			if prompt != nil {
				tokens := 0
				for _, n := range want.Tokens {
					tokens += n
				}

				for i := range grad {
					grad[i] /= float64(tokens)
				}

				d = relDiff(grad, g.tensor(t, "dP"))
				assert.LessOrEqual(t, d, 1e-4, "relative difference of dP")
				t.Logf("dP differs by %.2g relative", d)
			}

			out, err := m.Generate(prompt, sources, g.maxNew)
			require.NoError(t, err)
			for i := range out {
				assert.Emptyf(t, cmp.Diff(want.Greedy[i], out[i], cmpopts.EquateEmpty()), "source %d: greedy output", i)
			}

			evaluated := make([]float64, len(g.pairs))
			outputs, err := m.Evaluate(adapter.Weights{Prompt: prompt}, g.pairs, g.maxNew, evaluated)
			require.NoError(t, err)
			assert.Equal(t, losses, evaluated)
			assert.Empty(t, cmp.Diff(out, outputs, cmpopts.EquateEmpty()))
		})
	}
}

func checkLosses(t *testing.T, losses []float64, want goldenRun) {
	t.Helper()
	var sum float64
	tokens := 0
	for i, l := range losses {
		assert.InDeltaf(t, want.Losses[i], l, 1e-5*want.Losses[i],
			"pair %d: loss %.8g, want %.8g within 1e-5 relative", i, l, want.Losses[i])
		sum += l
		tokens += want.Tokens[i]
	}
	assert.InDelta(t, want.Loss, sum/float64(tokens), 1e-5*want.Loss, "mean token loss")
}
