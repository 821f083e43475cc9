package prng

import (
	"math"
	"slices"
	"testing"
)

// The stream is part of the job format. Changing it would change the data order of existing jobs.
func TestBitsNeverChange(t *testing.T) {
	s := New("test", 1, 2)
	got := []uint64{s.chacha.Uint64(), s.chacha.Uint64(), s.chacha.Uint64()}
	want := []uint64{0x70074c1ef6d2eb27, 0x74ab029067e107d7, 0xeaf3557392fb825a}
	if !slices.Equal(got, want) {
		t.Errorf("first outputs are %#x, want %#x", got, want)
	}
	if got, want := New("test", 7).Perm(10), []int{7, 3, 4, 9, 5, 0, 2, 1, 6, 8}; !slices.Equal(got, want) {
		t.Errorf("permutation is %v, want %v", got, want)
	}
}

func TestStreamsDiffer(t *testing.T) {
	seen := map[uint64]string{}
	for name, s := range map[string]*Source{
		"a":     New("a"),
		"b":     New("b"),
		"a 0":   New("a", 0),
		"a 1":   New("a", 1),
		"a 0 0": New("a", 0, 0),
	} {
		first := s.chacha.Uint64()
		if other, ok := seen[first]; ok {
			t.Errorf("streams %q and %q start with the same values", name, other)
		}
		seen[first] = name
	}
}

func TestPermIsUniform(t *testing.T) {
	const rounds = 24000
	count := map[[4]int]int{}
	s := New("uniform")
	for range rounds {
		count[[4]int(s.Perm(4))]++
	}
	if len(count) != 24 {
		t.Fatalf("found %d of the 24 permutations of four", len(count))
	}
	// 23 degrees of freedom: a uniform draw exceeds 60 less than once in 20,000 seeds, and the seed
	// is fixed.
	var chi2 float64
	for _, n := range count {
		chi2 += math.Pow(float64(n)-rounds/24, 2) / (rounds / 24)
	}
	if chi2 > 60 {
		t.Errorf("chi-squared of the 24 permutations is %.1f, want at most 60", chi2)
	}
}

func TestIntNPanics(t *testing.T) {
	defer func() {
		if recover() == nil {
			t.Error("IntN(0) returned, want a panic")
		}
	}()
	New("x").IntN(0)
}
