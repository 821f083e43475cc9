package infercmd

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

func TestPredictKeepsOrder(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.WritePrompt(t, dir, "adapter.safetensors", cmdtest.NewPrompt(t))
	args := []string{"predict", "--adapter", p, "--max-target-length", "6"}
	n := 2*maxBatchSize + 5
	var in strings.Builder
	showSource := make([]string, n)
	for i := range n {
		showSource[i] = fmt.Sprintf("%d %s?", i*i, strings.Repeat("abc ", i%9))
		line, err := json.Marshal(showSource[i])
		if err != nil {
			t.Fatal(err)
		}
		if i%2 == 1 {
			line = fmt.Appendf(nil, `{"source":%s,"target":"unused"}`, line)
		}
		in.Write(append(line, '\n'))
	}
	outputs := cmdtest.JSONLines[string](t, cmdtest.MustRun(t, strings.NewReader(in.String()), args...))
	if len(outputs) != n {
		t.Fatalf("%d outputs, want %d", len(outputs), n)
	}
	differ := false
	for i := 0; i < n; i += 7 {
		line, err := json.Marshal(showSource[i])
		if err != nil {
			t.Fatal(err)
		}
		alone := cmdtest.JSONLines[string](t, cmdtest.MustRun(t, strings.NewReader(string(line)), args...))
		if len(alone) != 1 || alone[0] != outputs[i] {
			t.Errorf("source %d alone gives %q, want %q", i, alone, outputs[i])
		}
		differ = differ || outputs[i] != outputs[0]
	}
	if !differ {
		t.Error("all outputs are equal: this test cannot see their order")
	}
	if out := cmdtest.MustRun(t, nil, "predict"); out != "" {
		t.Errorf("no input gives %q, want nothing", out)
	}
}

// TestPredictRows checks that flags, JSON and CSV all yield the most probable label.
func TestPredictRows(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.WritePrompt(t, dir, "cb.safetensors", newTaskPrompt(t, "cb"))
	byFlags := cmdtest.MustRun(t, nil, "predict", "--adapter", p, "--premise", "It rains.",
		"--hypothesis", "It is wet.")
	var got struct {
		Label         string
		Probabilities map[string]float64
	}
	if err := json.Unmarshal([]byte(byFlags), &got); err != nil {
		t.Fatalf("%v: %s", err, byFlags)
	}
	for label, p := range got.Probabilities {
		if p > got.Probabilities[got.Label] {
			t.Errorf("the answer is %s, and %s is more probable: %s", got.Label, label, byFlags)
		}
	}
	row := `{"hypothesis":"It is wet.","premise":"It rains.","idx":7}`
	if line := cmdtest.MustRun(t, strings.NewReader(row), "predict", "--adapter", p); line != byFlags {
		t.Errorf("as JSON %s, by flags %s", line, byFlags)
	}
	table := cmdtest.MustRun(t, strings.NewReader("premise,hypothesis\nIt rains.,It is wet.\n\"a, b\",c\n"),
		"predict", "--adapter", p, "--format", "csv")
	lines := strings.Split(table, "\n")
	if len(lines) != 4 || lines[0] != "premise,hypothesis,label,probability" ||
		!strings.HasPrefix(lines[1], "It rains.,It is wet.,"+got.Label+",0.") ||
		!strings.HasPrefix(lines[2], `"a, b",c,`) {
		t.Errorf("as CSV:\n%s", table)
	}

	// Override the prompt's task and show the encoder input.
	shown := cmdtest.MustRun(t, nil, "predict", "--adapter", p, "--task", "wic", "--template", "t5", "--show-source",
		"--sentence1", "a", "--sentence2", "b", "--word", "c")
	if !strings.HasPrefix(shown, `{"source":"wic sentence1: a sentence2: b word: c","answer":{"label":`) {
		t.Errorf("with --show-source: %s", shown)
	}
	if code, _, errs := cmdtest.Run(t, nil, "predict", "--adapter", p, "--premise", "a"); code != 1 ||
		!strings.Contains(errs, "hypothesis") {
		t.Errorf("without a field: exit %d, %s", code, errs)
	}
}
