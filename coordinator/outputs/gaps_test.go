package outputs

import (
	"context"
	"fmt"
	"io"
	"iter"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fixture"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

// linesOf returns a metrics.jsonl with the given steps.
func linesOf(steps ...int) (text string) {
	for _, step := range steps {
		text += fmt.Sprintf(`{"step":%d,"state_digest":"old"}`+"\n", step)
	}
	return text
}

// dirWithLines returns an output directory whose metrics.jsonl has the given steps.
func dirWithLines(t *testing.T, steps ...int) string {
	dir := t.TempDir()
	require.NoError(t, written(dir).Reserve("metrics.jsonl"))
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), []byte(linesOf(steps...)))
	return dir
}

// In each case, the log has only step 6.
func TestMissingLinesComeFromOtherReplicas(t *testing.T) {
	j := fixture.Load(t, func(*job.Settings) {})
	j.Spec.Steps = 6
	all := []ids.Step{1, 2, 3, 4, 5, 6}
	for name, test := range map[string]struct {
		own   []int
		peers []string
		want  []ids.Step
	}{
		"a reboot":          {[]int{1, 2}, []string{linesOf(1, 2, 3, 4, 5, 6, 7)}, all},
		"a new disk":        {nil, []string{linesOf(1, 2, 3, 4, 5)}, all},
		"an earlier gap":    {[]int{1, 4, 5, 6}, []string{linesOf(1, 2, 3, 4, 5, 6)}, all},
		"a part on each":    {[]int{1}, []string{"", linesOf(1, 4, 5), linesOf(1, 2, 3)}, all},
		"a broken download": {[]int{1}, []string{linesOf(1, 2) + `{"step":3`}, []ids.Step{1, 2, 6}},
		"no replica":        {[]int{1}, nil, []ids.Step{1, 6}},
	} {
		t.Run(name, func(t *testing.T) {
			r := &recorder{job: j}
			r.opts = Options{Dir: dirWithLines(t, test.own...), Logger: slog.New(slog.DiscardHandler)}
			r.opts.PeerFiles = func(context.Context, string) iter.Seq[io.Reader] {
				return func(yield func(io.Reader) bool) {
					for i := 0; i < len(test.peers) && yield(strings.NewReader(test.peers[i])); i++ {
					}
				}
			}
			var err error
			r.writer, err = openWriter(&r.opts, j, 6)
			require.NoError(t, err)
			defer r.writer.close()

			s := jobState{status: fsm.Running, step: 6, recent: []fsm.StepRecord{{Step: 6}}}
			require.NoError(t, r.fillGaps(t.Context(), s))
			require.NoError(t, r.recordSteps(s.recent, false))

			lines, err := Steps(r.opts.Dir, 0, 10, 10)
			require.NoError(t, err)
			var got []ids.Step
			for _, l := range lines {
				got = append(got, l.Step)
			}
			assert.Equal(t, test.want, got)
			assert.Len(t, r.writer.trackers.history, len(test.want), "trainer_state.json")

			_, err = openWriter(&r.opts, j, 6)
			assert.ErrorIs(t, err, errInUse)
		})
	}
}

func TestLinesOfLostStepsWithOtherResultsAreReplaced(t *testing.T) {
	r := &recorder{opts: Options{Dir: dirWithLines(t, 1, 2, 3)}, written: 3}
	recent := []fsm.StepRecord{{Step: 1, StateDigest: "old"}, {Step: 2, StateDigest: "new"}, {Step: 3}}
	assert.Equal(t, ids.Step(1), r.lastValidStep(jobState{step: 3, recent: recent}))
}
