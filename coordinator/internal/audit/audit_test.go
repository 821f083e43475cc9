package audit

import (
	"fmt"
	"math"
	"os"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/jobtest"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

func TestMain(m *testing.M) { os.Exit(jobtest.Main(m)) }

func TestSampled(t *testing.T) {
	const steps, micros = 400, 8
	for _, fraction := range []float64{0, 0.05, 0.5, 1} {
		n, differ := 0, 0
		for step := ids.Step(1); step <= steps; step++ {
			for i := range micros {
				a := Sampled(42, step, i, fraction)
				require.Equal(t, Sampled(42, step, i, fraction), a, "the second call returned a different result")

				if a {
					n++
				}
				if a != Sampled(43, step, i, fraction) {
					differ++
				}
			}
		}

		mean := fraction * steps * micros
		spread := math.Sqrt(fraction * (1 - fraction) * steps * micros)
		assert.InDeltaf(t, mean, float64(n), 4*spread, "share %v: of %d", fraction, steps*micros)

		if fraction > 0 && fraction < 1 {
			assert.NotZerof(t, differ, "share %v: another seed audits the same micro-batches", fraction)
		}
	}
}

func TestVerdict(t *testing.T) {
	a := Claim{Digest: ids.Digest{1}}
	b := Claim{Digest: ids.Digest{2}}
	c := Claim{Digest: ids.Digest{3}}
	Fails := Claim{Fails: true}
	for name, k := range map[string]struct {
		Claims  []Claim
		winner  Claim
		decided bool
	}{
		"one decides nothing":        {[]Claim{a}, Claim{}, false},
		"two differ":                 {[]Claim{a, b}, Claim{}, false},
		"a third decides":            {[]Claim{a, b, b}, b, true},
		"three differ":               {[]Claim{a, b, c}, Claim{}, false},
		"a fourth decides":           {[]Claim{a, b, c, a}, a, true},
		"two against two":            {[]Claim{a, b, b, a}, Claim{}, false},
		"three against two":          {[]Claim{a, b, b, a, b}, b, true},
		"it fails for two":           {[]Claim{Fails, Fails}, Fails, true},
		"it fails for one":           {[]Claim{Fails, a}, Claim{}, false},
		"it fails for one of three":  {[]Claim{Fails, a, a}, a, true},
		"it fails for two and works": {[]Claim{Fails, a, Fails}, Fails, true},
	} {
		t.Run(name, func(t *testing.T) {
			d := &Claims{}
			for i, claim := range k.Claims {
				w := &tracker.Worker{ID: string(rune('a' + i))}
				d.Add(w, claim)
				d.Add(w, claim) // The call is idempotent.
			}
			winner, decided := d.Verdict()
			assert.Equal(t, k.decided, decided)
			assert.Equal(t, k.winner, winner)
		})
	}
}

// Outputs that are impossible for the examples are rejected.
func TestOutputsAreChecked(t *testing.T) {
	j := jobtest.Load(t, func(*job.Settings) {})
	set, err := j.Handle().Examples(t.Context(), job.FullSet)
	require.NoError(t, err)
	examples := set.Examples
	vocabulary := int32(j.Vocabulary)

	winner := func() []*coordpb.Output {
		return []*coordpb.Output{
			{Tokens: []int32{0, vocabulary - 1}, LossSum: 2, LossTokens: int64(len(examples[0].Target))},
			{LossTokens: int64(len(examples[1].Target))},
		}
	}
	assert.NoError(t, CheckOutputs(set, 0, 2, j.Vocabulary, winner()))
	assert.Error(t, CheckOutputs(set, 0, 2, j.Vocabulary, winner()[:1]), "too few outputs were accepted")

	for i, spoil := range []func(o *coordpb.Output){
		func(o *coordpb.Output) { o.LossSum = math.NaN() },
		func(o *coordpb.Output) { o.LossSum = math.Inf(-1) },
		func(o *coordpb.Output) { o.LossSum = math.MaxFloat64 },
		func(o *coordpb.Output) { o.LossTokens-- },
		func(o *coordpb.Output) { o.Tokens[0] = -5 },
		func(o *coordpb.Output) { o.Tokens[0] = vocabulary },
		func(o *coordpb.Output) { o.Tokens = make([]int32, j.Spec.MaxTargetLength+1) },
	} {
		t.Run(fmt.Sprint(i), func(t *testing.T) {
			outputs := winner()
			spoil(outputs[0])
			err := CheckOutputs(set, 0, 2, j.Vocabulary, outputs)
			assert.Errorf(t, err, "%v was accepted", outputs[0])
		})
	}
}

func TestDisputes(t *testing.T) {
	var open Disputes
	a := &tracker.Worker{ID: "a"}
	b := &tracker.Worker{ID: "b"}
	both := []*tracker.Worker{a, b}
	d := open.Open(3, 1, 2)
	d.Add(a, Claim{Fails: true})
	assert.Same(t, d, open.Open(3, 1, 2), "disputes are not keyed by step and micro-batch")
	assert.Nil(t, open.Find(3, 0), "disputes are not keyed by step and micro-batch")

	got := open.WithoutFailing(both)
	assert.Truef(t, slices.Equal(got, both[1:]), "WithoutFailing = %v, want only b", got)
	require.Nil(t, open.Exhausted(3, both), "a dispute must be exhausted exactly when all members have voted")
	assert.Same(t, d, open.Exhausted(3, both[:1]), "a dispute must be exhausted exactly when all members have voted")

	open.Close(open.Open(4, 0, 3))
	assert.Empty(t, open, "want closed and committed disputes removed")
}

func TestClaimsAcrossNumerics(t *testing.T) {
	worker := func(id, class string) *tracker.Worker { return &tracker.Worker{ID: id, Numerics: class} }
	one := Claim{Digest: ids.Digest{1}}
	two := Claim{Digest: ids.Digest{2}}
	var digests, failure Claims
	digests.Add(worker("a", "cpu"), one)
	digests.Add(worker("b", "gpu"), two)
	assert.Truef(t, digests.Unanimous(), "got %s", &digests)
	assert.Falsef(t, digests.CanVote(worker("c", "gpu")), "got %s", &digests)
	assert.Truef(t, digests.CanVote(worker("d", "cpu")), "got %s, want digests compared only within a class", &digests)

	failure.Add(worker("a", "cpu"), Claim{Fails: true})
	failure.Add(worker("b", "gpu"), one)
	failure.Add(worker("c", "cpu"), two)
	winner, ok := failure.Verdict()
	assert.True(t, ok)
	assert.False(t, winner.Fails)
	assert.Equal(t, failure.ByWorker["b"], failure.ByWorker["c"], "want the failure refuted by both classes")
}
