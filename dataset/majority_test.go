package dataset_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/mini"
)

func TestMajority(t *testing.T) {
	for _, name := range dataset.Tasks() {
		for _, tmpl := range []dataset.Template{dataset.DPT, dataset.T5} {
			task, err := dataset.Lookup(name)
			require.NoError(t, err)
			s, err := dataset.Load(mini.FS(), task, "val", tmpl)
			require.NoError(t, err)
			got, err := s.Majority()
			require.NoError(t, err)

			if name == "record" {
				assert.Nilf(t, got, "%s, want no constant guess", name)

				continue
			}

			count := map[int]int{}
			largestClass := 0
			for _, e := range s.Eval {
				count[e.Label]++
				largestClass = max(largestClass, count[e.Label])
			}

			want := 100 * float64(largestClass) / float64(len(s.Eval))
			if name == "multirc" { // Always predicting true has perfect recall.
				want = 100 * 2 * float64(count[1]) / float64(count[1]+len(s.Eval))
			}

			v := got[0].Value
			assert.GreaterOrEqualf(t, v, want-1e-9, "%s, template %s: %v", name, tmpl, got)
			assert.LessOrEqualf(t, v, want+1e-9, "%s, template %s: %v", name, tmpl, got)
		}
	}

	_, err := (&dataset.Split{}).Majority()
	assert.NoError(t, err, "a split without a task, want no guess and no error")
}
