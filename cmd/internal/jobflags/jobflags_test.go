package jobflags

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
)

func TestDependentDefaults(t *testing.T) {
	for _, test := range []struct {
		args       string
		lr         float64
		microBatch int
	}{
		{"", 0.3, 0},
		{"--method ft", 1e-4, 2},
		{"--method ft --lr 0.3", 0.3, 2},
		{"--method ft --batch-size 1", 1e-4, 1},
		{"--micro-batch 8", 0.3, 8},
	} {
		cmd := cli.NewCommand("dpt submit", "", "")
		f := Bind(cmd)
		require.NoError(t, cmd.Parse(strings.Fields(test.args)))

		s, err := f.Resolve(t.Context(), nil, io.Discard)
		require.NoError(t, err, test.args)
		assert.Equal(t, test.lr, s.LR, test.args)
		assert.Equal(t, test.microBatch, s.MicroBatch, test.args)
	}
}

func TestSecondAnswerColumnIsRejected(t *testing.T) {
	for _, flag := range []string{"--label-column", "--target-column"} {
		cmd := cli.NewCommand("dpt submit", "", "")
		Bind(cmd)
		err := cmd.Parse([]string{flag, "a", flag, "b"})
		assert.ErrorContains(t, err, "already", flag)
	}
}

// A flag whose setting Resolve does not assign would be ignored silently.
func TestEveryFlagIsResolved(t *testing.T) {
	f := Bind(cli.NewCommand("dpt submit", "", ""))
	s, err := f.Resolve(t.Context(), nil, io.Discard)
	require.NoError(t, err)

	resolved := slices.Clone(f.columns.flagNames)
	for _, origin := range s.Origins {
		resolved = append(resolved, origin.Name)
	}
	assert.Subset(t, resolved, f.Names())
}
