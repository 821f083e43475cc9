package commands

import (
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
)

func TestHelpFitsOnAScreen(t *testing.T) {
	t.Setenv("COLUMNS", "100")
	flag := regexp.MustCompile(`(?m)^  (-., |    )--[a-z-]+( [^ ]+)?(  |$)`)
	for i, program := range programs() {
		for _, path := range commandPaths(program.Cobra()) {
			var help strings.Builder
			cli.Run(t.Context(), programs()[i], append(strings.Fields(path)[1:], "-h"), cli.IO{Out: &help, Err: &help})
			flags := len(flag.FindAllString(help.String(), -1))
			lines := strings.Count(help.String(), "\n")
			assert.LessOrEqual(t, flags, 20, path)
			assert.LessOrEqual(t, lines, 50, path)
			assert.Truef(t, strings.HasPrefix(help.String(), "Usage: "), "%s:\n%s", path, &help)
		}
	}
}

func TestHelpShowsNoDefaultThatARecipeReplaces(t *testing.T) {
	help := strings.Join(strings.Fields(strings.ReplaceAll(
		cmdtest.MustRun(t, nil, "train", "--help-all"), "\n      --", "|")), " ")

	// A recipe sets the settings whose default differs between two jobs.
	values := map[string]string{}
	varies := map[string]bool{}
	for _, c := range settingsCases(t) {
		resolved, err := resolver.Loader{}.Load(t.Context(), c.request)
		if err != nil {
			continue
		}

		for _, origin := range resolved.Origins {
			if origin.Source == resolver.FromUser || origin.Name == "task" || origin.Name == "recipe" {
				continue
			}
			if strings.HasPrefix(origin.Name, "lora-") && resolved.Method != "lora" {
				continue
			}
			previous, seen := values[origin.Name]
			varies[origin.Name] = varies[origin.Name] || seen && previous != origin.Value
			values[origin.Name] = origin.Value
		}
	}

	require.True(t, varies["lr"], "found no recipes")

	for name, setByRecipe := range varies {
		entry := regexp.MustCompile(`\|` + name + ` [^(]*(\([^|]*)?`).FindString(help)
		if setByRecipe && entry != "" {
			assert.Regexp(t, `default: .*(recipe|, or |by method)`, entry, "%s shows a single default", name)
		}
	}
}

// classifier trains a cross-validated head in a new working directory, which also has some files.
func classifier(t *testing.T) (model string) {
	model, err := filepath.Abs(encoders + "bert")
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	var rows string
	for i := range 30 {
		rows += strings.Repeat("o", 1+i) + []string{" cold,no\n", " ok,yes\n"}[i%2]
	}

	for name, text := range map[string]string{
		"train.csv": "text,label\n" + rows, "other.csv": "query,intent\n" + rows, "new.csv": "text\na cold\n5\n",
		"new.txt": "a cold\n5\n", "notes": "a cold\n5\n", "book.xlsx": "PK",
		"semicolons.csv": "text;label\na, b;c\n", "le.csv": "t\x00e\x00", "be.csv": "\x00t\x00e",
	} {
		cmdtest.WriteFile(t, ".", name, text)
	}

	cmdtest.MustRun(t, nil, "train", "--model", model, "--data", "train.csv", "--text-column", "text",
		"--label-column", "label", "--threads", "1", "--out", "runs/a")
	return model
}

func TestObviousInputs(t *testing.T) {
	testutil.Extended(t)
	model := classifier(t)
	run := func(stdin, args string) string {
		code, out, errs := cmdtest.RunExact(t, strings.NewReader(stdin), testutil.Fields(args)...)
		assert.Zerof(t, code, "dpt %s: %s", args, errs)

		return out
	}

	want := run(`{"text": "a cold"}`+"\n"+`"5"`, "predict runs/a")
	for _, args := range []string{"", "--format text", "new.csv", "new.txt", "--data new.csv", "notes --format text"} {
		got := run("a cold\n5\n", "predict runs/a "+args)
		assert.Equalf(t, want, got, "predict %s", args)
		assert.Equalf(t, 2, strings.Count(got, "\n"), "predict %s", args)
	}

	for _, pair := range [][2]string{
		{"predict runs/a other.csv --text-column query", "predict runs/a train.csv"},
		{"eval runs/a --data other.csv --text-column query --label-column intent", "eval runs/a --data train.csv"},
		{"eval runs/a --split train", "eval runs/a --data train.csv --split train"},
		{"status runs/a", "status --out runs/a"},
	} {
		files := regexp.MustCompile(`"files":\[.*?\],`) // The same rows have other paths.
		got, _, _ := strings.Cut(files.ReplaceAllString(run("", pair[0]), ""), "seen_in_training")
		want := files.ReplaceAllString(run("", pair[1]), "")
		assert.GreaterOrEqual(t, len(got), 20)
		assert.Truef(t, strings.HasPrefix(want, strings.TrimRight(got, "}\n")), "got %q, want %q", got, want)
	}

	run("", "sweep --preset custom --methods head --seeds 1 --steps 2 --batch-size 4 --nodes 1 --out grid --models "+
		model+" --data train.csv --text-column text --label-column label")
}

func TestResumeIsSuggestedOnlyIfItWorks(t *testing.T) {
	testutil.Extended(t)
	head := "train --threads 1 --data train.csv --text-column text --label-column label --model " + classifier(t)
	steps := head + " --out runs/b --steps "
	cmdtest.MustRun(t, nil, testutil.Fields(steps+"2")...)

	for _, c := range []struct {
		args string
		want bool
	}{
		{head + " --out runs/a --steps 2", false}, // Gradient steps need a holdout, which changes the data.
		{steps + "3 --seed 7", false},
		{steps + "3", true},
	} {
		code, _, errs := cmdtest.RunExact(t, nil, testutil.Fields(c.args)...)
		resumed, _, _ := cmdtest.RunExact(t, nil, testutil.Fields(c.args+" --resume")...)
		assert.NotZerof(t, code, "dpt %s: %q", c.args, errs)
		assert.Equalf(t, c.want, strings.Contains(errs, "--resume"), "dpt %s", c.args)
		assert.Equalf(t, c.want, resumed == 0,
			"dpt %s, and status %d with --resume; want resumable to be %t", c.args, resumed, c.want)
	}
}

func TestMistakesHaveRemedies(t *testing.T) {
	testutil.Extended(t)
	const columns = " --text-column text --label-column label"
	train := fmt.Sprintf("train --threads 1 --model %s --data ", classifier(t))
	for _, c := range []struct{ args, stdin, want string }{
		{"train train.csv", "", "--data"},
		{train + "train.csv", "", `["label" "text"]; pass --text-column`},
		{train + "semicolons.csv", "", `["label" "text"]; pass --text-column`},
		{train + "le.csv" + columns, "", "set --encoding to the file's encoding"},
		{train + "be.csv", "", "set --encoding to the file's encoding"},
		{train + "train.csv --out runs/a --steps 2 --method lora --lora-r 2 --head lm --head-lr 1" + columns, "",
			"is an encoder, which only trains an adapter with a linear head"},
		{"train --method lora --head lm --head-lr 1", "", "--head-lr: 1, want it omitted"},
		{train + ".", "", `["label" "text"]; pass --text-column`},
		{train + "nope.csv" + columns, "", "--data nope.csv: no such file"},
		{train + "train.csv --task rte", "", "pass the directory"},
		{train + "train.csv --text-column txt --label-column label", "", "--text-column txt: train.csv has"},
		{train + "train.csv --text-column text --label-column y", "", "--label-column y: train.csv has"},
		{train + "train.csv --text-column label --label-column text", "", "--label-column are swapped"},
		{train + "train.csv --val-data nope.csv" + columns, "", "--val-data nope.csv"},
		{train + "book.xlsx", "", "as CSV"},
		{train + "book.xlsx" + columns, "", "as CSV"},
		{"train --train_file train.csv", "", "use --data"},
		{train + "train.csv --out runs/a --seed 7" + columns, "", "or pass --overwrite to start over, or another"},
		{"sweep --out s --lr 0.1,0.3", "", "use --lrs"},
		{"sweep --out s --data book.xlsx", "", "as CSV"},
		{"resume runs/a", "", "--steps"},
		{"eval runs/a", "", "cross-validated"},
		{"eval runs/a --data train.csv --split val", "", "cross-validated"},
		{"eval runs/a new.csv", "", "--data"},
		{"eval runs/a --data new.csv", "", "--predictions"},
		{"eval runs/a --data other.csv", "", "--text-column"},
		{"predict runs/b a", "", "the --out of dpt train"},
		{"predict runs/a two words", "", "quotes"},
		{"predict runs/a nope.csv", "", "no such file"},
		{"predict runs/a notes", "", "--format"},
		{"predict runs/a book.xlsx", "", "as CSV"},
		{"predict runs/a other.csv", "", "--text-column"},
		{"predict runs/a", "id,text\n1,a\n", "--format csv"},
		{"predict runs/a", `{"text": "a`, "--format text"},
		{"predict runs/a", `[{"text": "a"}]`, "pass the file as an argument"},
		{"predict --task cb", "a", "premise"},
		{"predict --temperature 2 --task pairs", "a", "require --do-sample"},
		{"serve runs/a --port 80", "", "--listen"},
		{"export runs/a --format gguf", "", "--format merged"},
		{"merge runs/a", "", "dpt export RUN --format merged"},
	} {
		code, out, errs := cmdtest.RunExact(t, strings.NewReader(c.stdin), testutil.Fields(c.args)...)
		assert.NotZerof(t, code, "dpt %s, %q and %q", c.args, out, errs)
		assert.Emptyf(t, out, "dpt %s", c.args)
		assert.Containsf(t, errs, c.want, "dpt %s", c.args)
	}

	// An unset shell variable is the usual source of an empty argument.
	code, out, errs := cmdtest.RunExact(t, strings.NewReader(""), "predict", "runs/a", "")
	assert.NotZerof(t, code, "an empty TEXT, %q and %q", out, errs)
	assert.Empty(t, out, "an empty TEXT")
	assert.Contains(t, errs, "TEXT is empty", "an empty TEXT")
}

// A mistyped path is also a valid name on the hub, whose refusal alone would mislead.
func TestMissingPathComesBeforeTheRefusalOfTheHub(t *testing.T) {
	classifier(t)
	serveData(t, nil)
	for args, want := range map[string]string{
		"train --model nope --data train.csv --text-column text --label-column label": "dpt train: model nope",
		"train --model embedded --data nope --task cb":                                "dpt train: data nope",
		"predict --model nope": "dpt predict: model nope",
	} {
		_, _, stderr := cmdtest.RunExact(t, nil, strings.Fields(args)...)
		assert.Contains(t, stderr, want+" does not exist locally, and cannot be downloaded: ", args)
	}
}

func TestHubModelsThatCannotBeTrained(t *testing.T) {
	classifier(t)
	serveData(t, map[string][]byte{"config.json": []byte(`{"model_type": "gpt2"}`)})
	for model, want := range map[string]string{"o/n": `model_type is "gpt2", want one of`, "n": "add the owner"} {
		code, _, errs := cmdtest.RunExact(t, nil,
			"train", "--model", model, "--data", "train.csv", "--text-column", "text", "--label-column", "label")
		assert.NotZerof(t, code, "--model %s: %q", model, errs)
		assert.Containsf(t, errs, want, "--model %s", model)
		assert.NotContainsf(t, errs, "recipe", "--model %s", model)
	}
}

// A variable that is meant for training must not stop a command in which its flag has no effect.
func TestSeedVariableDoesNotStopAClassifier(t *testing.T) {
	testutil.Extended(t)
	classifier(t)
	_, _, errs := cmdtest.RunExact(t, nil, "predict", "runs/a", "cold", "--seed", "1")
	assert.Contains(t, errs, "--seed has no effect on classification")

	t.Setenv("DPT_SEED", "1")
	code, _, errs := cmdtest.RunExact(t, nil, "predict", "runs/a", "cold")
	assert.Zero(t, code, errs)
}
