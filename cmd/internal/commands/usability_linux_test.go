package commands

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/internal/testutil"
)

func TestOutputOnATerminal(t *testing.T) {
	testutil.Extended(t)
	classifier(t)
	for args, want := range map[string]string{
		"predict runs/a cold":                `^ *\d+\.\d%  (no|yes)\n *\d+\.\d%  (no|yes)\n$`,
		"predict runs/a new.csv --top-k 1":   `^a cold\n +\d+\.\d%  \w+\n5\n +\d+\.\d%  \w+\n$`,
		"predict runs/a cold --format jsonl": `^\{"label"`,
		"eval runs/a --data train.csv": `^Scores on the 30 examples of train.csv:\n` +
			`  accuracy +\d+\.\d\d +95% interval [\d.]+ to [\d.]+ +\(majority class: 50.00\)\n`,
		"eval runs/a --data train.csv --json": `^\{"accuracy"`,
	} {
		var errs strings.Builder
		w := testutil.NewTerminal(t, 200)
		cli.Run(t.Context(), New(), strings.Fields(args), cli.IO{In: strings.NewReader(""), Out: w.File, Err: &errs})
		out := strings.Join(w.Lines(), "\n") + "\n"
		assert.Regexpf(t, want, out, "%s on a terminal: %q", args, &errs)
	}
}
