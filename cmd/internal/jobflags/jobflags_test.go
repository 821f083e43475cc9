package jobflags

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
		s := job.DefaultSettings()
		cmd := cli.NewCommand("dpt submit", "", "")
		f := Bind(cmd, &s)
		err := errors.Join(cmd.Parse(strings.Fields(test.args)), f.Check(t.Context(), nil, io.Discard))
		require.NoError(t, err)
		assert.Equal(t, test.lr, s.LR)
		assert.Equal(t, test.microBatch, s.MicroBatch)
	}
}

func TestSecondAnswerColumnIsRejected(t *testing.T) {
	for _, flag := range []string{"--label-column", "--target-column"} {
		cmd := cli.NewCommand("dpt submit", "", "")
		Bind(cmd, new(job.DefaultSettings()))
		err := cmd.Parse([]string{flag, "a", flag, "b"})
		assert.ErrorContains(t, err, "already", flag)
	}
}
