package commands_test

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
)

// writeTasks writes a few rows of every kind of task to the current directory.
func writeTasks(t *testing.T) {
	for _, task := range []string{"CB", "WSC", "ReCoRD"} {
		require.NoError(t, os.MkdirAll("glue/"+task, 0o755))
		for _, split := range []string{task + "/train.jsonl", task + "/val.jsonl"} {
			data, err := fs.ReadFile(dataset.Mini(), split)
			require.NoError(t, err)
			cmdtest.WriteFile(t, "glue", split, strings.Join(strings.SplitAfter(string(data), "\n")[:4], ""))
		}
	}

	rows := func(from, to int) string {
		var b strings.Builder
		for i := from; i < to; i++ {
			label := []string{"no", "yes"}[i%2]
			long := strings.Repeat("long ", 30) // This exceeds the default target length.
			fmt.Fprintf(&b, `{"text": "text %d", "other": "other", "label": %q, "long": %q, "items": ["a", %q], `,
				i, label, long, label)
			fmt.Fprintf(&b, `"messages": [{"role": "user", "content": "%d"}, {"role": "assistant", "content": %q}]}`,
				i, label)
			b.WriteString("\n")
		}
		return b.String()
	}

	require.NoError(t, os.Mkdir("own", 0o755))
	cmdtest.WriteFile(t, "own", "train.jsonl", rows(0, 6))
	cmdtest.WriteFile(t, "own", "val.jsonl", rows(6, 9))
	cmdtest.WriteFile(t, "own", "task.toml", "name = \"own\"\nsource = \"say {text}\"\nanswer = \"long\"\n")
	cmdtest.WriteFile(t, ".", "all.jsonl", rows(0, 30))
	cmdtest.WriteFile(t, ".", "extra.jsonl", rows(40, 42))
}

// The loss depends on every token, so it exposes any difference in the template or the lengths.
func TestEvalOfBaseModelIsTheUntunedBaseline(t *testing.T) {
	decoder := t.TempDir() // testutil.Fields would split the path of a checkout that has a space.
	require.NoError(t, os.CopyFS(decoder, os.DirFS("../../../model/parity/testdata/decoders/llama")))
	t.Chdir(t.TempDir())
	writeTasks(t)

	t5 := "--model " + cmdtest.ModelDir + " "
	own := " --data own/train.jsonl --text-column text "
	for name, flags := range map[string]string{
		"SuperGLUE":          t5 + "--task cb --data glue",
		"WSC":                t5 + "--task wsc --data glue",
		"ReCoRD":             t5 + "--task record --data glue",
		"the embedded model": "--model embedded --task cb --data glue",
		"a task config":      t5 + "--task own/task.toml",
		"a linear head":      t5 + own + "--label-column label",
		"label words":        t5 + own + "--text-column other --label-column label",
		"a prefix":           t5 + own + "--target-column long --source-prefix say:",
		"lists":              t5 + own + "--target-column items --target-list sequence",
		"a holdout":          t5 + "--data all.jsonl --text-column text --target-column label",
		"a sample":           t5 + "--data own --text-column text --target-column label --max-eval-samples 2",
		"a validation file":  t5 + "--data all.jsonl --val-data extra.jsonl --text-column text --target-column label",
		"conversations":      "--model " + decoder + " --data own/train.jsonl",
		"a decoder's labels": "--model " + decoder + own + "--label-column label",
	} {
		t.Run(name, func(t *testing.T) {
			runDir := t.TempDir()
			train := slices.Concat([]string{"train", "--out", runDir},
				testutil.Fields(flags+" --steps 1 --batch-size 1 --prompt-length 2 --threads 1"))
			code, _, stderr := cmdtest.RunExact(t, nil, train...)
			require.Zero(t, code, stderr)
			job, err := run.Open(runDir)
			require.NoError(t, err)
			untuned := job.UntunedEvaluation
			require.NotNil(t, untuned)

			code, stdout, stderr := cmdtest.RunExact(t, nil, testutil.Fields("eval --split val --threads 1 "+flags)...)
			require.Zero(t, code, stderr)
			var want, got map[string]any
			require.NoError(t, json.Unmarshal(untuned.Metrics, &want))
			require.NoError(t, json.Unmarshal([]byte(stdout), &got))

			assert.Subset(t, got, want)
			assert.EqualValues(t, untuned.Examples, got["examples"])
			assert.InEpsilon(t, untuned.Loss, got["loss"], 1e-6)
		})
	}
}

func TestPredictWithBaseModelUsesTheFormatOfTraining(t *testing.T) {
	for want, args := range map[string][]string{
		"cb hypothesis: b premise: a": {"--task", "cb", "--premise", "a", "--hypothesis", "b"},
		"summarize: a":                {"--source-prefix", "summarize: ", "--max-target-length", "1"},
	} {
		got := cmdtest.MustRun(t, strings.NewReader("a\n"), append([]string{"predict", "--show-source"}, args...)...)
		assert.Contains(t, got, `"source":"`+want+`"`)
	}

	code, _, stderr := cmdtest.Run(t, nil, "predict", "--task", "copa", "--template", "dpt", "--question", "cause")
	assert.NotZero(t, code)
	assert.Contains(t, stderr, "template dpt does not use --question")
}

// PEFT drops the metadata when it saves an adapter.
func TestGuessedValuesAreReported(t *testing.T) {
	t.Chdir(t.TempDir())
	writeTasks(t)
	p := cmdtest.NewPrompt(t)
	p.Metadata = nil
	path := cmdtest.WritePrompt(t, ".", "adapter.safetensors", p)

	guesses := []string{"template=t5", "max_source_length=512", "max_target_length=128"}
	chosen := []string{"--template", "dpt", "--max-source-length", "64", "--max-target-length", "4"}
	for _, args := range [][]string{
		{"eval", path, "--task", "cb", "--data", "glue"},
		{"predict", path, "--task", "cb", "--premise", "a", "--hypothesis", "b"},
	} {
		code, _, guessing := cmdtest.Run(t, nil, args...)
		require.Zero(t, code, guessing)
		for _, guess := range guesses {
			assert.Contains(t, guessing, guess, args[0])
		}

		code, _, told := cmdtest.Run(t, nil, slices.Concat(args, chosen)...)
		require.Zero(t, code, told)
		assert.NotContains(t, told, "record", args[0])
	}
}

func TestOutputsAtTheLimitAreReported(t *testing.T) {
	t.Chdir(t.TempDir())
	writeTasks(t)
	limit := []string{"--min-length", "4", "--max-target-length", "3"}

	_, _, stderr := cmdtest.Run(t, strings.NewReader("a\nb\n"), append([]string{"predict"}, limit...)...)
	assert.Contains(t, stderr, "cut=2 outputs=2 max_target_length=3")

	for _, beams := range []string{"1", "2"} {
		args := append([]string{"eval", "--task", "own/task.toml", "--num-beams", beams}, limit...)
		assert.Contains(t, cmdtest.MustRun(t, nil, args...), `"outputs_at_limit":3`, "%s beams", beams)
	}
}

func TestUnreachableMinimumLengthIsRefused(t *testing.T) {
	t.Chdir(t.TempDir())
	writeTasks(t)

	for _, command := range []string{"predict", "eval --task own/task.toml"} {
		code, _, stderr := cmdtest.Run(t, nil, strings.Fields(command+" --min-length 5 --max-target-length 3")...)
		assert.Equal(t, cli.ExitUsage, code, command)
		assert.Contains(t, stderr, "--min-length is 5, want at most 4", command)
	}
}

func TestRecordedPrefixCannotBeRepeated(t *testing.T) {
	path := cmdtest.WritePrompt(t, t.TempDir(), "adapter.safetensors", cmdtest.NewPrompt(t))
	for _, command := range []string{"eval", "predict"} {
		code, _, stderr := cmdtest.Run(t, nil, command, path, "--source-prefix", "a")
		assert.NotZero(t, code, command)
		assert.Contains(t, stderr, "omit --source-prefix", command)
	}
}

func TestTaskConfigWithAnotherPrefixThanInTrainingIsReported(t *testing.T) {
	run, _ := notesRun(t, dataset.Dialect{})
	config := cmdtest.WriteFile(t, run, "notes.toml", "name = 'notes'\nsource = '{text}'\nanswer = 'label'\n"+
		"labels = ['early', 'late']")
	cmdtest.WriteFile(t, run, "val.csv", "text,label\na,late\n")

	for _, args := range [][]string{{"eval", run, "--task", config}, {"predict", run, "a", "--task", config}} {
		_, _, stderr := cmdtest.Run(t, nil, append(args, "--source-prefix", "")...)
		assert.Contains(t, stderr, "trained with another source", args[0])

		code, out, stderr := cmdtest.Run(t, nil, append(args, "--source-prefix", "note: ")...)
		assert.Zero(t, code, stderr)
		assert.NotContains(t, stderr, "another source", args[0])
		assert.Equal(t, out, cmdtest.MustRun(t, nil, args...), "%s inherits the prefix", args[0])
	}
}

func TestFlagsForTheRowsApplyToTheTasksOfABaseModel(t *testing.T) {
	t.Chdir(t.TempDir())
	writeTasks(t)
	cmdtest.WriteFile(t, ".", "bare.csv", "a;b\n")
	cmdtest.WriteFile(t, ".", "renamed.csv", "question,reply\na,b\n")

	for _, flags := range []string{
		"--task pairs --data bare.csv --columns source,target --delimiter ;",
		"--task own/task.toml --data renamed.csv --text-column question --target-column reply",
		"--task record --data glue",
		"--data renamed.csv --text-column question --target-column reply",
	} {
		got := cmdtest.MustRun(t, nil, testutil.Fields("eval --metrics bleu --max-target-length 1 "+flags)...)
		assert.Contains(t, got, `{"bleu":`, flags)
	}
}
