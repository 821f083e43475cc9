package infercmd_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

const tinyJob = " --steps 1 --batch-size 2 --max-source-length 24 --max-target-length 8 --threads 1"

// serveOnce runs a serve command and returns its response to one classification request.
func serveOnce(t *testing.T, args []string, row string) string {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	logs, w := io.Pipe()
	go func() {
		defer w.Close()
		args := append(args, "--listen", "127.0.0.1:0", "--max-memory", "32")
		cli.Run(ctx, cmdtest.Root(), args, cli.IO{In: strings.NewReader(""), Out: io.Discard, Err: w})
	}()
	url, last := "", ""
	for lines := bufio.NewScanner(logs); url == "" && lines.Scan(); {
		last = lines.Text()
		url = regexp.MustCompile(`http://127\S+`).FindString(last)
	}
	var drained sync.WaitGroup
	drained.Go(func() { _, _ = io.Copy(io.Discard, logs) })
	t.Cleanup(drained.Wait)
	res, err := http.Post(url+"v1/classify", "application/json", strings.NewReader(`{"inputs":[`+row+`]}`))
	if err != nil {
		t.Fatalf("%v: %s", err, last)
	}
	defer res.Body.Close()
	body, _ := io.ReadAll(res.Body)
	return string(body)
}

// trainAndFollow trains, runs every suggested command, and checks that their results agree. It
// returns the training log and the prediction for row.
func trainAndFollow(t *testing.T, flags, row string, suggestions int) (log, prediction string) {
	t.Helper()
	code, summary, log := cmdtest.RunExact(t, nil, strings.Fields("train --out run "+flags+tinyJob)...)
	_, next, _ := strings.Cut(summary, "Next:\n")
	if code != 0 || strings.Count(next, "\n") != suggestions {
		t.Fatalf("got exit code %d, want 0 and %d suggestions:\n%s%s", code, suggestions, log, summary)
	}
	if strings.Contains(log, "task="+dataset.Custom) {
		t.Errorf("the log has a task name that the user did not choose:\n%s", log)
	}
	for line := range strings.Lines(next) {
		args := strings.Fields(line)[1:]
		switch args[0] {
		case "serve":
			if got := serveOnce(t, args, row); !strings.Contains(got, strings.TrimSpace(prediction)) {
				t.Errorf("serve returned %s, want %s", got, prediction)
			}
			continue
		case "predict":
			args[2] = fillIn(t, args[2], row)
		case "train":
			args = append(args, strings.Fields("--eval-every -1"+tinyJob)...)
		}
		code, out, stderr := cmdtest.RunExact(t, nil, args...)
		if code != 0 || out == "" {
			t.Fatalf("%s: exit code %d: %s", line, code, stderr)
		}
		switch args[0] {
		case "predict":
			prediction = out
		case "eval":
			e := cmdtest.JSONLines[struct{ Accuracy, Loss float64 }](t, out)[0]
			want := fmt.Sprintf(`best.* %.2f .* %.4f`, e.Accuracy, e.Loss)
			if !regexp.MustCompile(want).MatchString(summary) {
				t.Errorf("eval printed %s, want the validation scores:\n%s", out, summary)
			}
		}
	}
	return log, prediction
}

// fillIn returns the value of a suggested command's placeholder for a row.
func fillIn(t *testing.T, placeholder, row string) string {
	var fields map[string]any
	if err := json.Unmarshal([]byte(row), &fields); err != nil {
		t.Fatal(err)
	}
	for _, text := range fields {
		if placeholder == "TEXT" && len(fields) == 1 {
			return fmt.Sprint(text)
		}
	}
	if placeholder != "FILE" || len(fields) == 1 {
		t.Fatalf("got the placeholder %s for the row %s", placeholder, row)
	}
	path := filepath.Join(t.TempDir(), "new.jsonl")
	testutil.WriteFile(t, path, []byte(row))
	return path
}

func TestSuggestedTransfer(t *testing.T) {
	t.Chdir(t.TempDir())
	trainAndFollow(t, "--task cb --prompt-length 2 --eval-first=false --model "+cmdtest.ModelDir,
		`{"premise":"a","hypothesis":"b"}`, 4)
}

func TestSuggestedEvalUsesHeldOutRows(t *testing.T) {
	t.Chdir(t.TempDir())
	rows := "text\ty\n"
	for i := range 40 {
		rows += fmt.Sprintf("%d\t%d\n", i, i%2)
	}
	cmdtest.WriteFile(t, ".", "reviews.csv", rows)
	cmdtest.WriteFile(t, ".", "dev.txt", "unrelated")
	trainAndFollow(t, `--data reviews.csv --delimiter \t --text-column text --label-column y --method head --model `+
		cmdtest.ModelDir, `{"text":"a"}`, 3)
}

func TestOwnDataWorkflow(t *testing.T) {
	const story = "The road goes on and on and on."
	for _, method := range []string{"dpt --head lm", "head", "ft"} {
		t.Run(method, func(t *testing.T) {
			t.Chdir(t.TempDir())
			for _, name := range []string{"train.csv", "val.csv"} {
				cmdtest.WriteFile(t, ".", name, "story,ask,y\n"+story+",who,bright\n"+story+",why,gloomy\n")
			}
			log, want := trainAndFollow(t, "--data train.csv --text-column story --text-column ask --label-column y "+
				"--model "+cmdtest.ModelDir+" --method "+method, `{"story":"`+story+`","ask":"who"}`, 3)
			if !strings.Contains(log, "examples are truncated") {
				t.Errorf("got no truncation warning in\n%s", log)
			}
			_, other, _ := cmdtest.RunExact(t, nil, "predict", "run", "--story", story, "--ask", "why")
			if other == want || other == "" {
				t.Errorf("got %q for another question, want a different prediction", other)
			}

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
			if got != want {
				t.Errorf("got %q from the hub, want %q: %s", got, want, log)
			}
			if method == "ft" {
				if _, _, log := cmdtest.Run(t, nil, "predict", "run"); !strings.Contains(log, "another model") {
					t.Errorf("got %q with the original model, want a mismatch", log)
				}
				return
			}
			for _, want := range []string{"story: {story} ask: {ask}", "gloomy", "accuracy", "def predict("} {
				if !strings.Contains(string(files["README.md"]), want) {
					t.Errorf("the model card lacks %q", want)
				}
			}
		})
	}
}
