package rootcmd

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

// decoderJob returns the arguments that train a decoder-only model to rank two labels.
func decoderJob(t *testing.T, flags ...string) (run string, args []string) {
	dir, rows := t.TempDir(), "text,label\n"
	for i := range 30 {
		rows += strings.Repeat("o", 1+i) + []string{" cold,no\n", " ok,yes\n"}[i%2]
	}
	cmdtest.WriteFile(t, dir, "train.csv", rows)
	run = filepath.Join(dir, "run")
	return run, append([]string{
		"train", "--model", "../../../model/parity/testdata/decoders/qwen3", "--data", filepath.Join(dir, "train.csv"),
		"--text-column", "text", "--label-column", "label", "--threads", "1", "--steps", "3", "--out", run,
	}, flags...)
}

func TestDecoderTrainsAndPredicts(t *testing.T) {
	for _, method := range []string{"--prompt-layers=input", "--prompt-layers=all", "--method=lora"} {
		run, args := decoderJob(t, method)
		cmdtest.MustRun(t, nil, args...)
		var outputs [2]string
		for i, path := range []string{run, filepath.Join(run, "adapter")} {
			_, out, errs := cmdtest.RunExact(t, strings.NewReader(`{"text": "o ok"}`), "predict", path)
			if outputs[i] = out; !strings.Contains(out, `"yes":`) || out != outputs[0] {
				t.Errorf("%s: got %s, want probabilities equal to %s", path, out+errs, outputs[0])
			}
		}
		out := filepath.Join(t.TempDir(), "out")
		cmdtest.MustRun(t, nil, "export", "--adapter", run, "--out", out)
		if _, err := os.Stat(filepath.Join(out, "adapter_config.json")); err != nil {
			t.Errorf("%s: PEFT cannot load the export: %v", method, err)
		}
		card, err := os.ReadFile(filepath.Join(out, "README.md"))
		if err != nil || !bytes.Contains(card, []byte("apply_chat_template")) {
			t.Errorf("the model card does not apply the chat template (%v)", err)
		}
	}
}

func TestDecoderRejectsUnsupportedJobs(t *testing.T) {
	for flags, want := range map[string]string{
		"--method ft":           "decoder-only",
		"--head linear":         "decoder-only",
		"--max-source-length 8": "chat template",
	} {
		_, args := decoderJob(t, strings.Fields(flags)...)
		if code, _, errs := cmdtest.Run(t, nil, args...); code == 0 || !strings.Contains(errs, want) {
			t.Errorf("%s: got exit status %d and %q, want an error with %q", flags, code, errs, want)
		}
	}
}

func TestDecoderResultDoesNotDependOnTheWorkers(t *testing.T) {
	for _, method := range []string{"dpt", "lora"} {
		var files [2][]byte
		for i, workers := range []string{"1", "3"} {
			run, args := decoderJob(t, "--method", method, "--micro-batch", "3", "--workers", workers)
			cmdtest.MustRun(t, nil, args...)
			var err error
			if files[i], err = os.ReadFile(filepath.Join(run, "final.safetensors")); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(files[0], files[1]) {
			t.Errorf("%s: the adapters of 1 and 3 workers differ", method)
		}
	}
}
