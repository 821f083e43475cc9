package t5

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"

	"github.com/dptune/dpt/model/adapter"
)

func randomIDs(r *rand.Rand, cfg Config, longest int) (ids []int32) {
	for range 1 + r.IntN(longest) {
		ids = append(ids, int32(r.IntN(cfg.VocabSize)))
	}
	return ids
}

// Sequences that join, leave, reuse cache rows and preempt each other must match running alone.
func TestSessionSchedules(t *testing.T) {
	cfg, r := oddConfig(true), rand.New(rand.NewPCG(1, 2))
	m := newModel[float32](t, cfg, randomWeights{lmHead: true}, Options{})
	session := newSession(m, m.eng.NewWorkspace(), 60, 200)
	beams, sample := DefaultSearch(), DefaultSearch()
	beams.Beams, sample.Sample = 3, true
	lora, err := cfg.Base(true).LoRA(2, 2, []string{adapter.AllLinear}, true)
	if err != nil {
		t.Fatal(err)
	}
	normal := func(n int) (x []float32) {
		for range n {
			x = append(x, float32(r.NormFloat64()/4))
		}
		return x
	}
	var idle []*Sequence
	want := map[*Sequence]Reply{}
	for i := range 24 {
		q := Query{Source: randomIDs(r, cfg, 9), MaxNew: r.IntN(20), Search: []*Search{nil, &beams, &sample}[i%3]}
		for range r.IntN(2) * 30 {
			q.Targets = append(q.Targets, randomIDs(r, cfg, 1+i%8))
		}
		if i%4 == 0 {
			q.LoRA = lora.View(normal(lora.Size()))
		}
		prompt := normal(r.IntN(3) * cfg.DModel)
		alone, err := m.Infer([][]float32{prompt}, []Query{q})
		if err != nil {
			t.Fatal(err)
		}
		idle = append(idle, newSequence(cfg, Options{}, prompt, q))
		want[idle[i]] = alone[0]
	}
	var step func()
	step = func() {
		if session.depth == MaxDepth || r.IntN(4) > 0 {
			return
		}
		var batch []*Sequence
		idle = slices.DeleteFunc(idle, func(q *Sequence) bool {
			if r.IntN(2) == 0 && (q.Started() || session.Start(q, false)) {
				batch = append(batch, q)
			}
			return slices.Contains(batch, q)
		})
		if err := session.Step(batch, step); err != nil {
			t.Fatal(err)
		}
		done, rest := partition(batch, (*Sequence).Done)
		idle = append(idle, rest...)
		for _, q := range done {
			if session.Release(q); !reflect.DeepEqual(q.Reply, want[q]) {
				t.Errorf("got %v, want %v", q.Reply, want[q])
			}
		}
	}
	for len(idle) > 0 {
		step()
	}
	if len(session.nested) != MaxDepth-1 || len(session.encRows.used)+len(session.kvRows.used) > 0 {
		t.Errorf("got %d nested steps and leaked rows %v, %v", len(session.nested), session.encRows, session.kvRows)
	}
}

// Pruning must not change the choice that ranking all of them selects.
func TestEvaluateChoices(t *testing.T) {
	cfg, r := oddConfig(true), rand.New(rand.NewPCG(1, 2))
	m := newModel[float32](t, cfg, randomWeights{lmHead: true}, Options{})
	for n := 2; n < 40; n++ {
		p, loss := Pair{Source: randomIDs(r, cfg, 9)}, []float64{0}
		for range n {
			p.Choices = append(p.Choices, append(randomIDs(r, cfg, 2), 1))
		}
		replies, err := m.Infer([][]float32{nil}, []Query{{Source: p.Source, Targets: p.Choices}})
		if err != nil {
			t.Fatal(err)
		}
		losses := replies[0].Losses
		best := slices.Index(losses, slices.Min(losses))
		for i, target := range [][]int32{p.Choices[n-1], p.Choices[best], nil, {1}} {
			p.Target = target
			out, err := m.Evaluate(nil, []Pair{p}, 1, loss)
			if err != nil || !slices.Equal(append(out[0], 1), p.Choices[best]) || i == 0 && loss[0] != losses[n-1] {
				t.Errorf("target %v: got %v, loss %v, %v; want %v", target, out, loss, err, p.Choices[best])
			}
		}
	}
}
