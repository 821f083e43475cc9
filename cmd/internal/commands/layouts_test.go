package commands

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
)

// Every command reads the only rows that layouts_rules_test.go allows, or refuses and names the candidates.
func TestGeneratedLayouts(t *testing.T) { checkLayouts(t, 0, 8) }

func TestManyGeneratedLayouts(t *testing.T) {
	testutil.Extended(t)
	checkLayouts(t, 8, 120)
}

const layoutColumns = " --text-column q --target-column a --max-target-length 2"

func trainOnLayout(t *testing.T, args string) (code int, stderr string) {
	const job = "train --steps 1 --batch-size 1 --prompt-length 2 --threads 1 --eval-first=false "
	command := append(strings.Fields(job+args+layoutColumns), "--model", cmdtest.ModelDir)
	code, _, stderr = cmdtest.Run(t, nil, command...)
	return code, stderr
}

func checkLayouts(t *testing.T, from, to uint64) {
	t.Chdir(t.TempDir())
	unmarked := []string{""}
	var histories []string // These runs have found their splits in different ways.
	for i, l := range []layout{
		{{stem: "shop", marks: unmarked}},
		{{stem: "train", marks: []string{"train", "val", "test"}, column: "split"}},
		{{stem: "shop_train", marks: unmarked}, {stem: "shop_dev", marks: unmarked}},
	} {
		dir := fmt.Sprint("history", i)
		l.write(t, dir, " old")
		code, stderr := trainOnLayout(t, "--data "+l.in(dir)+" --out "+dir+"/run")
		require.Zero(t, code, stderr)
		histories = append(histories, dir+"/run")
	}
	require.NoError(t, os.CopyFS("copied", os.DirFS("history0/run/adapter")))
	histories = append(histories, "copied")

	for seed := from; seed < to; seed++ {
		l := newLayout(rand.New(rand.NewPCG(seed, 0)))
		t.Run(fmt.Sprint(seed, " ", l), func(t *testing.T) {
			c := layoutCheck{t, l, fmt.Sprint("data", seed)}
			l.write(t, c.dir, "")
			c.checkOtherData(histories[int(seed)%len(histories)])
			c.checkOwnData()
		})
	}
}

// layoutCheck runs commands on a layout.
type layoutCheck struct {
	t *testing.T
	layout
	dir string
}

// outcome is what a command has read: the number of rows of each group, or else its error.
type outcome struct {
	groups map[string]int
	stderr string
}

var layoutRow = regexp.MustCompile(`"(?:source|input)":"([\w.]+:\w*) \d+"`)

// read runs dpt eval or dpt predict.
func (c layoutCheck) read(command string) outcome {
	args := append(strings.Fields(command), "--show-source")
	predictions := filepath.Join(c.t.TempDir(), "predictions.jsonl")
	if args[0] == "eval" {
		args = append(strings.Fields(command), "--predictions", predictions)
	}

	code, out, stderr := cmdtest.Run(c.t, nil, args...)
	got := outcome{stderr: stderr}
	if code == 0 {
		if args[0] == "eval" {
			out = string(testutil.ReadFile(c.t, predictions))
		}
		got.groups = map[string]int{}
		for _, row := range layoutRow.FindAllStringSubmatch(out, -1) {
			got.groups[row[1]]++
		}
	}
	c.t.Log(command, got.groups)
	return got
}

func (c layoutCheck) sizes(r reading) map[string]int {
	sizes := map[string]int{}
	for _, group := range r {
		sizes[group] = c.size(group)
	}
	return sizes
}

// expect runs a command, which must read the only reading, and otherwise refuse.
func (c layoutCheck) expect(command string, readings []reading) {
	c.t.Helper()
	got := c.read(command)
	if len(readings) == 1 {
		assert.Equal(c.t, c.sizes(readings[0]), got.groups, "%s: %s", command, got.stderr)
	} else if assert.Nil(c.t, got.groups, "%s: want a refusal, because of the readings %v", command, readings) {
		c.expectNames(command, got.stderr, readings)
	}
}

// expectNames checks that a refusal names the file of each reading, and a flag that chooses.
func (c layoutCheck) expectNames(command, stderr string, readings []reading) {
	c.t.Helper()
	for _, r := range readings {
		file, _, _ := strings.Cut(r[0], ":")
		assert.Contains(c.t, stderr, "/"+file, command)
		assert.Regexp(c.t, "--(split-column|val-data|data) ", stderr, command)
	}
}

// checkOtherData gives the layout to a run that has never seen it.
func (c layoutCheck) checkOtherData(history string) {
	eval := "eval " + history + " --data "
	for _, split := range []string{"val", "test"} {
		c.expect(eval+c.in(c.dir)+" --split "+split, c.named(split))
		c.expect(eval+c.dir+" --split "+split, c.inDirectory(split))
	}

	for _, f := range c.layout[1:] {
		if file := filepath.Join(c.dir, f.name()); f.column != "" {
			c.expect(eval+file, []reading{f.rows(f.marks...)})
			c.expect(eval+file+" --split "+namedAfter[f.stem], f.whole(namedAfter[f.stem]))
		}
	}

	readings := c.inDirectory("test")
	if len(readings) == 1 && c.layout[0].column != "" && strings.HasSuffix(readings[0][0], ":test") {
		readings = nil // The output of dpt predict lines up with the rows of a file, so it takes no part of one.
	}
	c.expect("predict "+history+" "+c.dir, readings)
}

// checkOwnData trains on the layout, and evaluates the run before and after its data has moved.
func (c layoutCheck) checkOwnData() {
	out, data := "run-"+c.dir, "--data "+c.in(c.dir)
	code, stderr := trainOnLayout(c.t, data+" --out "+out)
	previewCode, preview, _ := cmdtest.Run(c.t, nil, strings.Fields("data preview "+data+layoutColumns)...)
	c.t.Log("train", code, "preview", previewCode)

	training, val := c.training(), c.readings("val")
	if len(training) > 1 || len(val) > 1 {
		assert.NotZero(c.t, previewCode, "preview")
		if assert.NotZero(c.t, code, "train: want a refusal, because of the readings %v and %v", training, val) {
			assert.Regexp(c.t, "--(split-column|val-data)", stderr)
		}
		return
	}
	require.Zero(c.t, code, stderr)
	require.Zero(c.t, previewCode, "preview")

	stored, err := run.Open(out)
	require.NoError(c.t, err)
	trained, group := stored.Spec.TrainExamples, training[0][0]
	assert.Contains(c.t, preview, fmt.Sprintf("custom train: %d examples", trained))

	validated := c.read("eval " + out)
	assert.NotContains(c.t, validated.stderr, "not the examples that the run evaluated")
	if val == nil {
		assert.Equal(c.t, map[string]int{group: c.size(group) - trained}, validated.groups, "the holdout")
	} else {
		assert.Equal(c.t, c.size(group), trained)
		assert.Equal(c.t, c.sizes(val[0]), validated.groups)
	}

	test := c.readings("test")
	c.expect("eval "+out+" --split test", test)
	if len(test) == 1 {
		file, _, _ := strings.Cut(test[0][0], ":")
		assert.Regexp(c.t, `custom test: 2 examples\n +file +\S*/`+file, preview)
	}

	for _, dir := range []string{c.dir, "moved-" + c.dir} {
		if dir != c.dir {
			require.NoError(c.t, os.Rename(c.dir, dir))
		}
		for _, data := range []string{dir, c.in(dir)} {
			eval := "eval " + out + " --data " + data + " --split "
			assert.Equal(c.t, validated.groups, c.read(eval+"val").groups, eval)
			c.expect(eval+"test", test)
		}
	}
}
