package jobflags

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
)

func TestDependentDefaults(t *testing.T) {
	for _, test := range []struct {
		args       string
		lr         float64
		microBatch int
	}{
		{"", 0.3, 2},
		{"--method ft", 1e-4, 2},
		{"--method ft --lr 0.3", 0.3, 2},
		{"--batch-size 1", 0.3, 1},
		{"--micro-batch 8", 0.3, 8},
	} {
		s, cmd := job.DefaultSettings(), cli.NewCommand("dpt submit", "", "")
		f := Bind(cmd, &s)
		err := errors.Join(cmd.Parse(strings.Fields(test.args)), f.Check(t.Context(), nil, io.Discard))
		if err != nil || s.LR != test.lr || s.MicroBatch != test.microBatch {
			t.Errorf("got lr %g, micro-batch %d, %v; want %+v", s.LR, s.MicroBatch, err, test)
		}
	}
}

func TestSecondAnswerColumnIsRejected(t *testing.T) {
	for _, flag := range []string{"--label-column", "--target-column"} {
		cmd := cli.NewCommand("dpt submit", "", "")
		Bind(cmd, new(job.DefaultSettings()))
		if err := cmd.Parse([]string{flag, "a", flag, "b"}); err == nil || !strings.Contains(err.Error(), "already") {
			t.Errorf("%s: got %v, want an error", flag, err)
		}
	}
}
