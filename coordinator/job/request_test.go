package job_test

import (
	"testing"

	"github.com/dptune/dpt/coordinator/job"
)

func TestExtend(t *testing.T) {
	spec := job.Spec{Steps: 20, StepsPerEpoch: 10}
	for _, c := range []struct {
		finished bool
		steps    int64
		epochs   int
		want     int64 // want is the requested steps afterwards, or -1 for an error.
	}{
		{false, 0, 0, 20}, {false, 20, 0, 20}, {false, 0, 2, 20}, {false, 19, 0, -1}, {false, 21, 0, 21},
		{true, 0, 0, -1}, {true, 20, 0, -1}, {true, 21, 0, 21},
	} {
		s := job.Settings{Steps: 20}
		if err := s.Extend(spec, c.finished, c.steps, c.epochs); (err != nil) != (c.want < 0) ||
			err == nil && s.Steps != c.want {
			t.Errorf("%+v: got %d steps and %v", c, s.Steps, err)
		}
	}
}
