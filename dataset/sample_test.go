package dataset

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSampleIsStratified(t *testing.T) {
	rows := "x,y\n"
	for label, count := range []int{800, 199, 1} {
		for i := range count {
			rows += fmt.Sprintf("%d,%c\n", i, 'a'+label)
		}
	}
	split, err := loadFile(t, freeTextConfig+`labels = ["a", "b", "c"]`, "val.csv", rows)
	require.NoError(t, err)

	for n, want := range map[int][3]int{11: {8, 2, 1}, 101: {80, 20, 1}, 0: {800, 199, 1}} {
		sample, _ := split.Sample(n)
		var got [3]int
		for _, e := range sample.Eval {
			got[e.Label]++
		}
		assert.Equal(t, want, got, "a sample of %d", n)
	}
}

// Fifty rare classes get their share of a sample, or a tenth of it if that is more.
func TestSampleOfManyRareClasses(t *testing.T) {
	for common, want := range map[int]float64{200: 80, 10_000: 90} {
		rows := "x,y\n" + strings.Repeat("text,common\n", common)
		labels := `labels = ["common"`
		for class := range 50 {
			rows += fmt.Sprintf("text,rare%d\n", class)
			labels += fmt.Sprintf(`, "rare%d"`, class)
		}
		split, err := loadFile(t, freeTextConfig+labels+"]", "val.csv", rows)
		require.NoError(t, err)

		sample, _ := split.Sample(100)
		majority, err := sample.Baseline()
		require.NoError(t, err)
		assert.InDelta(t, want, majority.Metrics[0].Value, 2, "%d common examples", common)
	}
}

func TestSampleKeepsAllReferences(t *testing.T) {
	split, err := loadFile(t, freeTextConfig, "val.csv", "x,y\na,1\nb,2\na,3\nb,4\n")
	require.NoError(t, err)
	sample, _ := split.Sample(1)
	assert.Len(t, sample.Eval, 2)
	assert.Equal(t, 1, sample.MergedRows())
}
