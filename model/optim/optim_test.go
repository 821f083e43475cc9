package optim

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

type goldens struct {
	Cases []struct {
		Name          string
		LR, Eps       float64
		Beta1, Beta2  float64
		WeightDecay   float64 `json:"weight_decay"`
		MaxNorm       float64 `json:"max_norm"`
		Warmup, Total int64
		Init          []float32
		Steps         []struct {
			Grad, Params, M, V []float32
			Norm               *float64
			Factor             float64
		}
	}
	Schedules []struct {
		Warmup, Total int64
		Factors       []float64
	}
}

func readGoldens(t *testing.T) goldens {
	t.Helper()
	data, err := os.ReadFile("testdata/goldens.json")
	require.NoError(t, err)
	var g goldens
	require.NoError(t, json.Unmarshal(data, &g))
	return g
}

// TestAdamWGoldens follows PyTorch over whole training runs: parameters, both
// moments and the norm, within 1e-6.
func TestAdamWGoldens(t *testing.T) {
	for _, c := range readGoldens(t).Cases {
		t.Run(c.Name, func(t *testing.T) {
			a := Config{LR: c.LR, Beta1: c.Beta1, Beta2: c.Beta2, Epsilon: c.Eps, WeightDecay: c.WeightDecay}
			sched := Linear{Warmup: c.Warmup, Total: c.Total}
			s := NewState(slices.Clone(c.Init), 0)
			require.GreaterOrEqual(t, len(c.Steps), 20, "want 20 or more")

			worst := 0.0
			for i, step := range c.Steps {
				g := slices.Clone(step.Grad)
				norm := ClipGlobalNorm(g, c.MaxNorm)
				if step.Norm != nil {
					require.LessOrEqualf(t, relative(norm, *step.Norm), 1e-6,
						"step %d: norm %v, want %v", i, norm, *step.Norm)
				}

				f := sched.Factor(int64(i))
				require.LessOrEqualf(t, relative(f, step.Factor), 1e-12,
					"step %d: factor %v, want %v", i, f, step.Factor)

				_, err := a.Update(s, g, f)
				require.NoError(t, err)
				for _, p := range []struct {
					name      string
					got, want []float32
				}{{"params", s.Params, step.Params}, {"m", s.M, step.M}, {"v", s.V, step.V}} {
					// The error is relative to the value, or to the typical step size where steps
					// have canceled.
					usual := GlobalNorm(p.want) / math.Sqrt(float64(len(p.want)))
					for j := range p.want {
						r := math.Abs(float64(p.got[j])-float64(p.want[j])) / max(math.Abs(float64(p.want[j])), usual)
						worst = max(worst, r)
						require.LessOrEqualf(t, r, 1e-6,
							"step %d: %s[%d] = %v, want %v", i, p.name, j, p.got[j], p.want[j])
					}
				}
			}

			assert.Equalf(t, int64(len(c.Steps)), s.Step, "want %d", len(c.Steps))

			t.Logf("largest relative difference %.2g", worst)
		})
	}
}

func relative(a, b float64) float64 {
	if a == b {
		return 0
	}
	return math.Abs(a-b) / math.Abs(b)
}

func TestLinearGoldens(t *testing.T) {
	for _, c := range readGoldens(t).Schedules {
		l := Linear{Warmup: c.Warmup, Total: c.Total}
		for step, want := range c.Factors {
			got := l.Factor(int64(step))
			assert.Equalf(t, want, got, "%+v: factor at step %d is %v, want %v", l, step, got, want)
		}
	}
}

func TestWarmupSteps(t *testing.T) {
	for _, c := range []struct {
		w     float64
		total int64
		want  int64
	}{
		{0.1, 1000, 100}, {0.1, 19, 1}, {0, 50, 0}, {1, 50, 50}, {2, 50, 2}, {500.9, 50, 500}, {0.3, 10, 3},
		{0.7, 10, 7},
	} {
		assert.Equalf(t, c.want, WarmupSteps(c.w, c.total), "WarmupSteps(%v, %d)", c.w, c.total)
	}
}

func TestClipGlobalNorm(t *testing.T) {
	g := []float32{3, -4}
	assert.Equal(t, 5.0, ClipGlobalNorm(g, 1))
	assert.InDelta(t, 1, GlobalNorm(g), 1e-6)
	assert.Negative(t, g[1])

	g = []float32{0.3, -0.4}
	ClipGlobalNorm(g, 1)
	assert.Equal(t, []float32{0.3, -0.4}, g, "clipped a short gradient")

	g = []float32{3, -4}
	assert.Equal(t, 5.0, ClipGlobalNorm(g, 0), "max 0")
	assert.Equal(t, []float32{3, -4}, g, "max 0")

	nan := float32(math.NaN())
	g = []float32{1, nan}
	n := ClipGlobalNorm(g, 1)
	assert.Truef(t, math.IsNaN(n), "NaN: norm %v", n)
	assert.Equal(t, float32(1), g[0], "NaN")

	// Norms of float32's largest and smallest numbers neither overflow nor vanish.
	n = GlobalNorm([]float32{math.MaxFloat32, math.MaxFloat32})
	assert.Falsef(t, math.IsInf(n, 0), "norm %v", n)
	assert.NotZero(t, GlobalNorm([]float32{1e-45}))
}

func TestUpdateRefuses(t *testing.T) {
	inf := float32(math.Inf(1))
	good := NewAdamW(0.3, 1e-5)
	for _, c := range []struct {
		name   string
		a      Config
		s      *State
		grad   []float32
		factor float64
		want   string
	}{
		{"short gradient", good, NewState([]float32{1, 2}, 0), []float32{1}, 1, "gradient has 1 elements, want 2"},
		{"infinite", good, NewState([]float32{1, 2}, 0), []float32{0, inf}, 1, "gradient of parameter 1 is +Inf"},
		{"NaN", good, NewState([]float32{1}, 0), []float32{inf - inf}, 1, "gradient of parameter 0 is NaN"},
		{"square overflows", good, NewState([]float32{1}, 0), []float32{2e18}, 1, "magnitude at most 1e+18"},
		{"moments missing", good, &State{Params: []float32{1}}, []float32{1}, 1, "with 0 first and 0 second moments"},
		{"negative step", good, &State{Step: -1}, nil, 1, "state at step -1"},
		{"factor", good, NewState([]float32{1}, 0), []float32{1}, math.NaN(), "factor is NaN"},
		{"beta", Config{LR: 1, Beta1: 1, Beta2: 0.9}, NewState([]float32{1}, 0), []float32{1}, 1,
			"beta1: 1, want a number in [0, 1)"},
		{"rate", Config{LR: -1}, NewState([]float32{1}, 0), []float32{1}, 1, "lr: -1, want"},
		{"diverged", Config{LR: 1e39}, NewState([]float32{1}, 0), []float32{1}, 1, "parameter 0 became"},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := c.s.Clone()
			_, err := c.a.Update(c.s, c.grad, c.factor)
			require.ErrorContains(t, err, c.want)

			if c.name != "diverged" {
				assert.Equal(t, before.Step, c.s.Step, "the state changed")
				assert.Empty(t, cmp.Diff(before.Params, c.s.Params, cmpopts.EquateEmpty()), "the state changed")
			}
		})
	}
}

// pinOf hashes a state without Digest, so that a pinned result changes only if the tensors do.
func pinOf(t *testing.T, s *State) [sha256.Size]byte {
	encoded, err := s.MarshalBinary()
	require.NoError(t, err)
	return sha256.Sum256(encoded)
}

// This test pins the exact result of a training run on all architectures and Go versions.
func TestUpdateDeterminism(t *testing.T) {
	s := NewState([]float32{0.1, -0.2, 0.3, 0, 5}, 0)
	a := NewAdamW(0.3, 1e-5)
	for i := range 1000 {
		g := make([]float32, len(s.Params))
		for j := range g {
			g[j] = s.Params[j]/3 + float32(i%7)/11 - float32(j)/13
		}
		ClipGlobalNorm(g, 1)
		_, err := a.Update(s, g, Linear{Warmup: 100, Total: 1000}.Factor(int64(i)))
		require.NoError(t, err)
	}

	d := pinOf(t, s)
	const want = "83157bc658538990179b82a1c927754609e8b1e0a4050afc6de9d8f7feaad708"
	assert.Equal(t, want, hex.EncodeToString(d[:]))
}

func TestStateEncoding(t *testing.T) {
	s := &State{Step: 7, Params: []float32{1, -2}, M: []float32{0.5, -0.25}, V: []float32{0, 3}}
	data, err := s.MarshalBinary()
	require.NoError(t, err)
	const want = "4450545354415445" + "01000000" + "0700000000000000" + "0200000000000000" +
		"0000803f000000c0" + "0000003f000080be" + "0000000000004040"
	assert.Equal(t, want, hex.EncodeToString(data))

	var back State
	require.NoError(t, back.UnmarshalBinary(data))
	assert.Equal(t, s.Digest(), back.Digest(), "the decoded state differs")

	c := s.Clone()
	assert.Equal(t, s.Digest(), c.Digest(), "Clone is not a deep copy")
	assert.NotSame(t, &s.Params[0], &c.Params[0], "Clone is not a deep copy")

	change := func(at int, b ...byte) []byte {
		d := slices.Clone(data)
		copy(d[at:], b)
		return d
	}

	for want, bad := range map[string][]byte{
		"0 bytes, want at least the header's 28":  nil,
		`starts with "XPTSTATE", want "DPTSTATE"`: change(0, 'X'),
		"version 2, want 1":                       change(8, 2),
		"state at step -1": change(12, 255, 255, 255, 255, 255, 255, 255,
			255),
		"23 bytes after the header, want 24 for 2 parameters":  data[:len(data)-1],
		"25 bytes after the header, want 24 for 2 parameters":  append(slices.Clone(data), 0),
		"want 51539607540 for 4294967295 parameters":           change(20, 255, 255, 255, 255),
		"3 parameters without a second moment, want at most 2": change(24, 3),
		"24 bytes after the header, want 20 for 2 parameters":  change(24, 1),
		"parameter 0 is +Inf, want a finite number":            change(28, 0, 0, 0x80, 0x7f),
		"second moment 1 is -3, want 0 or more":                change(51, 0xc0),
	} {
		back := s.Clone()
		err := back.UnmarshalBinary(bad)
		assert.ErrorContains(t, err, want)
		assert.Equal(t, s.Digest(), back.Digest(), "a failed decoding changed the state")
	}

	_, err = (&State{Params: []float32{1}}).MarshalBinary()
	assert.Error(t, err, "encoded a state without moments")
}

func FuzzState(f *testing.F) {
	for _, s := range []*State{
		NewState(nil, 0), NewState([]float32{1, 2}, 0),
		{Step: 3, Params: []float32{1}, M: []float32{2}, V: []float32{3}},
	} {
		data, err := s.MarshalBinary()
		require.NoError(f, err)
		f.Add(data)
		f.Add(data[:len(data)/2])
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var s State
		if s.UnmarshalBinary(data) != nil {
			return
		}
		again, err := s.MarshalBinary()
		require.NoError(t, err)
		require.Truef(t, bytes.Equal(again, data), "%x decodes and encodes to %x", data, again)
	})
}

func BenchmarkUpdate(b *testing.B) {
	s := NewState(make([]float32, 11_240), 0) // T5-Large's A and B
	g := make([]float32, len(s.Params))
	for i := range g {
		g[i] = float32(i%13) - 6
	}

	a := NewAdamW(0.3, 1e-5)
	b.SetBytes(int64(4 * len(g)))
	for b.Loop() {
		_, err := a.Update(s, g, 1)
		require.NoError(b, err)
	}
}
