package commands_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

const tinyWorkflowJob = " --steps 1 --batch-size 2 --max-source-length 24 --max-target-length 8 --threads 1"

// trainAndFollow trains, runs every suggested command, and checks that their results agree. It
// returns the training log and the prediction for row.
func trainAndFollow(t *testing.T, flags, row string) (log, prediction string) {
	t.Helper()
	code, summary, log := cmdtest.RunExact(t, nil, testutil.Fields("train --out run "+flags+tinyWorkflowJob)...)
	_, next, _ := strings.Cut(summary, "Next:\n")
	require.Zerof(t, code, "%s%s", log, summary)
	require.Equalf(t, 3, strings.Count(next, "\n"), "%s%s", log, summary)
	assert.NotContains(t, log, "task="+dataset.Custom, "the log has a task name that the user did not choose")

	for line := range strings.Lines(next) {
		args := strings.Fields(line)[1:]
		if args[0] == "serve" {
			flags := append(args[1:], "--max-memory", "32")
			served := cmdtest.AskServer(t, flags, "v1/classify", `{"inputs":[`+row+`]}`)
			assert.Containsf(t, served, strings.TrimSpace(prediction), "want %s", prediction)

			continue
		}

		code, out, stderr := cmdtest.RunExact(t, strings.NewReader(row), args...)
		require.Zerof(t, code, "%s: %s", line, stderr)
		require.NotEmptyf(t, out, "%s: %s", line, stderr)

		switch args[0] {
		case "predict":
			prediction = out
		case "eval":
			e := cmdtest.JSONLines[struct{ Accuracy, Loss float64 }](t, out)[0]
			want := fmt.Sprintf(`(best|fitted head).* %.2f .* %.4f`, e.Accuracy, e.Loss)
			assert.Regexpf(t, want, summary, "eval printed %s, want the validation scores", out)
		}
	}

	return log, prediction
}

func TestSuggestedCommandsForSuperGLUE(t *testing.T) {
	testutil.Extended(t)
	t.Chdir(t.TempDir())
	trainAndFollow(t, "--task cb --prompt-length 2 --eval-first=false --model "+cmdtest.ModelDir,
		`{"premise":"a","hypothesis":"b"}`)
}

func TestSuggestedEvalUsesHeldOutRows(t *testing.T) {
	testutil.Extended(t)
	t.Chdir(t.TempDir())
	rows := "text\ty\n"
	for i := range 40 {
		rows += fmt.Sprintf("%d\t%d\n", i, i%2)
	}
	cmdtest.WriteFile(t, ".", "reviews.csv", rows)
	cmdtest.WriteFile(t, ".", "dev.txt", "unrelated")
	trainAndFollow(t, `--data reviews.csv --delimiter \t --text-column text --label-column y --method head --model `+
		cmdtest.ModelDir, `{"text":"a"}`)
}

func TestOwnDataWorkflow(t *testing.T) {
	testutil.Extended(t)
	const story = "The road goes on and on and on."
	for _, method := range []string{"dpt --head lm", "head", "ft"} {
		t.Run(method, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for name, text := range map[string]string{"train.csv": story, "val.csv": story + " Again."} {
				cmdtest.WriteFile(t, ".", name, "story,ask,y\n"+text+",who,bright\n"+text+",why,gloomy\n")
			}
			log, want := trainAndFollow(t, "--data train.csv --text-column story --text-column ask --label-column y "+
				"--model "+cmdtest.ModelDir+" --method "+method, `{"story":"`+story+`","ask":"who"}`)
			assert.Contains(t, log, "examples are truncated", "got no truncation warning in")

			_, other, _ := cmdtest.RunExact(t, nil, "predict", "run", "--story", story, "--ask", "why")
			assert.NotEqual(t, want, other)
			assert.NotEmpty(t, other)

			// The same result loads from a hub.
			files := map[string][]byte{}
			paths, _ := filepath.Glob("run/[am][do]*/*") // This matches adapter and model.
			for _, path := range paths {
				files[filepath.Base(path)], _ = os.ReadFile(path)
			}
			t.Setenv("HF_ENDPOINT", hubtest.New(t, files).URL)
			t.Setenv("HF_HUB_CACHE", t.TempDir())
			t.Setenv("HF_HUB_OFFLINE", "")
			_, got, log := cmdtest.RunExact(t, nil, "predict", "o/n", "--story", story, "--ask", "who")
			assert.Equal(t, want, got, log)

			if method == "ft" {
				_, _, log := cmdtest.Run(t, nil, "predict", "run")
				assert.Contains(t, log, "another model")

				return
			}
			for _, want := range []string{
				"story: {story} ask: {ask}", "gloomy", "accuracy", "| baseline: majority class |",
				`.from_pretrained("ADAPTER"`,
			} {
				assert.Contains(t, string(files["README.md"]), want, "the model card lacks")
			}
		})
	}
}
