package commands

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
)

// writeQuestions writes a table with the columns q and a. No question occurs in two files.
func writeQuestions(t *testing.T, name string, rows int) {
	t.Helper()
	var text strings.Builder
	text.WriteString("q,a\n")
	for i := range rows {
		fmt.Fprintf(&text, "%s %d,%c\n", name, i, 'x'+i%2)
	}
	cmdtest.WriteFile(t, ".", name, text.String())
}

func TestEvalScoresAndNamesTheFileThatWasMeant(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, dir := range []string{"copy", "other", "parts", "alone", "left"} {
		require.NoError(t, os.Mkdir(dir, 0o700))
	}
	for name, rows := range map[string]int{
		"shop_train.csv": 12, "shop_dev.csv": 2, "shop_test.csv": 3, "train.csv": 7, "val.csv": 4, "test.csv": 5,
		"copy/shop_train.csv": 2, "copy/shop_test.csv": 6, "copy/test.csv": 2, "other/test.csv": 8,
		"other/test_hard.csv": 1, "other/rows.csv": 9, "alone/rows.csv": 30, "left/test.csv": 4,
	} {
		writeQuestions(t, name, rows)
	}
	cmdtest.WriteFile(t, ".", "held.csv", "q,a,phase\nd,x,val\ne,x,test\nf,y,test\n")
	cmdtest.WriteFile(t, ".", "single.csv", "q,a,split\nd,x,val\ne,x,val\n")
	cmdtest.WriteFile(t, ".", "seen.csv", "q,a,split\nd,x,train\ne,x,train\n")
	cmdtest.WriteFile(t, ".", "used.csv", "q,a,phase\nd,x,train\ne,x,train\n")
	cmdtest.WriteFile(t, ".", "parts/train.csv", "q,a,split\nd,x,train\ne,x,train\n")
	cmdtest.WriteFile(t, ".", "parts/test.csv", "q,a,split\nf,x,test\n")
	cmdtest.WriteFile(t, ".", "mixed_test.csv", "q,a,fold\nd,x,val\ne,x,test\n")
	cmdtest.WriteFile(t, ".", "left/train.csv", "q,a,origin\nd,x,train\ne,x,test\n")
	cmdtest.WriteFile(t, ".", "fit.csv", "q,a,phase\nd,x,fit\ne,x,test\nf,x,test\n")
	cmdtest.WriteFile(t, ".", "typo.csv", "q,a,split\nd,x,train\ne,x,tset\n")
	cmdtest.WriteFile(t, ".", "marked.csv",
		"q,a,phase\na,x,train\nb,y,train\nc,x,train\nd,x,val\ne,x,test\nf,y,test\n")
	const columns = " --text-column q --target-column a --max-target-length 2"
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data shop_train.csv --out run --steps 1 --batch-size 1 "+
		"--prompt-length 2 --threads 1"+columns), "--model", cmdtest.ModelDir)...)
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data other/rows.csv --out rows --steps 1 --batch-size 1 "+
		"--prompt-length 2 --threads 1 --eval-every -1"+columns), "--model", cmdtest.ModelDir)...)
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data alone/rows.csv --out alone/run --steps 1 "+
		"--batch-size 1 --prompt-length 2 --threads 1"+columns), "--model", cmdtest.ModelDir)...)
	require.NoError(t, os.CopyFS("bare", os.DirFS("run/adapter")))
	peft := cmdtest.NewPrompt(t)
	peft.Metadata = nil
	cmdtest.WritePrompt(t, ".", "peft.safetensors", peft)

	for args, want := range map[string]string{
		"run":                                         "2 of shop_dev.csv",
		"run --split test":                            "3 of shop_test.csv",
		"run --data shop_train.csv":                   "12 of shop_train.csv",
		"run --data shop_train.csv --split test":      "3 of shop_test.csv",
		"run --data . --split test":                   "3 of shop_test.csv",
		"run --data .":                                "2 of shop_dev.csv",
		"run --data other --split test":               "8 of test.csv",
		"bare --data other --split test":              "8 of test.csv",
		"run --data alone/rows.csv --split test":      "30 of rows.csv",
		"run --data copy/shop_test.csv --split test":  "6 of shop_test.csv",
		"rows --data other/rows.csv --split test":     "8 of test.csv",
		"run --data held.csv --split test":            "2 of held.csv",
		"run --data single.csv --split val":           "2 of single.csv",
		"run --data parts/train.csv --split test":     "1 of test.csv",
		"run --data marked.csv":                       "6 of marked.csv",
		"run --data marked.csv --split test":          "2 of marked.csv",
		"bare --data marked.csv --split train":        "3 of marked.csv",
		"alone/run --data train.csv --split val":      "4 of val.csv",
		"alone/run --data alone/rows.csv --split val": "1 of rows.csv",
		"rows --data marked.csv --split val":          "1 of marked.csv",

		"run --data parts --split test --split-column split":         "1 of test.csv",
		"run --data mixed_test.csv --split test --split-column fold": "1 of mixed_test.csv",
		"run --data mixed_test.csv --split test --split-column none": "2 of mixed_test.csv",
		"run --data left --split test --split-column origin":         "1 of train.csv",
		"run --data left --split test --split-column none":           "4 of test.csv",
		"--data left/test.csv" + columns:                             "4 of test.csv",
		"--data left --split test --split-column origin" + columns:   "1 of train.csv",

		"peft.safetensors --data shop_train.csv" + columns: "12 of shop_train.csv",
		"--data train.csv" + columns:                       "7 of train.csv",
		"--data single.csv --split val" + columns:          "2 of single.csv",
		"--data test.csv" + columns:                        "5 of test.csv",
		"--data train.csv --split val" + columns:           "4 of val.csv",
		"--data shop_train.csv --split test" + columns:     "3 of shop_test.csv",
	} {
		var got struct {
			Examples int
			Files    []string
		}
		require.NoError(t, json.Unmarshal([]byte(cmdtest.MustRun(t, nil, strings.Fields("eval "+args)...)), &got))
		require.Len(t, got.Files, 1, args)
		assert.Equal(t, want, fmt.Sprint(got.Examples, " of ", filepath.Base(got.Files[0])), args)
	}
	assert.Contains(t, cmdtest.MustRun(t, nil, "predict", "run", ".", "--show-source"), "shop_test.csv 2")

	for args, want := range map[string]string{
		"single.csv --split test":                     "single.csv does not mark that split",
		"seen.csv --split test":                       "seen.csv does not mark that split",
		"used.csv --split test":                       "used.csv does not mark that split",
		"fit.csv --split test":                        `column "phase" is the string "fit"`,
		"typo.csv --split test":                       "or pass --split-column none",
		"other/rows.csv --split test":                 "could be other/rows.csv, or other/test.csv",
		"alone/rows.csv --split val":                  "rows.csv does not mark that split",
		"marked.csv --split test --split-column fase": `marked.csv has no column "fase"`,
		"marked.csv --split-column phase":             "--split-column needs --split",
	} {
		code, _, stderr := cmdtest.Run(t, nil, strings.Fields("eval run --data "+args)...)
		assert.NotZero(t, code, args)
		assert.Contains(t, stderr, want)
	}

	// Without the run's training rows, nothing says which data set is the adapter's.
	for _, args := range []string{
		"eval bare --data . --split test", "predict bare .", "eval run --data copy --split test",
		"eval peft.safetensors --data . --split test" + columns,
	} {
		code, _, stderr := cmdtest.Run(t, nil, strings.Fields(args)...)
		assert.NotZero(t, code, args)
		assert.Regexp(t, `several data sets; found .*shop_test.csv, \S*test.csv`, stderr, args)
	}
}

// A file's splits are those that training on it would find, whichever column the run's own file had.
func TestTheSplitsOfAFileDoNotDependOnTheRun(t *testing.T) {
	t.Chdir(t.TempDir())
	write := func(file, column string, counts map[string]int) {
		text := "q,a," + column + "\n"
		for _, split := range slices.Sorted(maps.Keys(counts)) {
			for i := range counts[split] {
				text += fmt.Sprintf("%s %s %d,x,%s\n", file, split, i, split)
			}
		}
		require.NoError(t, os.MkdirAll(filepath.Dir(file), 0o700))
		cmdtest.WriteFile(t, ".", file, text)
	}
	write("plain/rows.csv", "note", map[string]int{"none": 30})
	write("two/rows.csv", "split", map[string]int{"train": 30, "test": 6})
	write("three/rows.csv", "split", map[string]int{"train": 9, "val": 2, "test": 7})
	write("phase/rows.csv", "Phase", map[string]int{"train": 9, "val": 1, "test": 8})
	write("only/train.csv", "split", map[string]int{"train": 9})
	write("noval/train.csv", "split", map[string]int{"train": 9, "test": 11})
	write("notest/train.csv", "split", map[string]int{"train": 9, "val": 12})
	for name, rows := range map[string]int{"only/val": 4, "only/test": 5, "noval/val": 4, "notest/test": 5} {
		writeQuestions(t, name+".csv", rows)
	}

	for _, data := range []string{"plain/rows.csv", "two/rows.csv", "phase/rows.csv", "notest/train.csv"} {
		run := filepath.Dir(data) + "-run"
		cmdtest.MustRun(t, nil, append(strings.Fields("train --steps 1 --batch-size 1 --prompt-length 2 --threads 1 "+
			"--text-column q --target-column a"), "--data", data, "--out", run, "--model", cmdtest.ModelDir)...)

		for args, want := range map[string]int{
			"two/rows.csv --split val": 3, "two/rows.csv --split test": 6,
			"three/rows.csv --split val": 2, "three/rows.csv --split test": 7,
			"phase/rows.csv --split val": 1, "phase/rows.csv --split test": 8,
			"only/train.csv --split val": 4, "only/train.csv --split test": 5,
			"noval/train.csv --split val": 4, "noval/train.csv --split test": 11,
			"notest/train.csv --split val": 12, "notest/train.csv --split test": 5,
		} {
			if args == "two/rows.csv --split val" && run != "two-run" {
				continue // Rows are held out only of a run's own data.
			}
			out := cmdtest.MustRun(t, nil, strings.Fields("eval "+run+" --data "+args)...)
			assert.Contains(t, out, fmt.Sprintf(`"examples":%d,`, want), "%s: %s", run, args)
		}
	}

	// The rows after a broken one may be test rows, so the file beside it is no substitute.
	cmdtest.WriteFile(t, ".", "only/train.csv", "q,a,split\nd,x,train\n\"e,x,train\nf,x,test\n")
	code, _, stderr := cmdtest.Run(t, nil, strings.Fields("eval two-run --data only/train.csv --split test")...)
	assert.NotZero(t, code)
	assert.Contains(t, stderr, "train.csv:3")
}

func TestADirectoryMeansTheRowsThatTheRunsColumnMarks(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "all.csv", "q,a,split\na,x,train\nb,y,train\nc,x,val\nd,x,test\ne,y,test\n")
	train := append(strings.Fields("train --data all.csv --out run --steps 1 --batch-size 1 "+
		"--prompt-length 2 --threads 1 --text-column q --target-column a"), "--model", cmdtest.ModelDir)
	cmdtest.MustRun(t, nil, train...)
	sweep := append(strings.Fields("sweep --data all.csv --out swept --steps 1 --batch-size 1 --methods lora "+
		"--seeds 1 --threads 1 --text-column q --target-column a"), "--model", cmdtest.ModelDir)
	cmdtest.MustRun(t, nil, sweep...)

	// A scheduler repeats a command, whatever has appeared meanwhile.
	writeQuestions(t, "test.csv", 5)
	cmdtest.MustRun(t, nil, train...)
	cmdtest.MustRun(t, nil, sweep...)
	assert.Len(t, listDir(t, "swept/runs"), 1)

	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", "run", "--data", ".", "--split", "test"), `"examples":2`)
	code, _, stderr := cmdtest.Run(t, nil, "predict", "run", ".")
	assert.NotZero(t, code)
	assert.Regexp(t, "its test split is only a part of .*all.csv", stderr)
}

func TestAnAmbiguousValidationSplitIsNotReplacedByAHoldout(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("new", 0o700))
	for name, rows := range map[string]int{"rows.csv": 30, "new/train.csv": 30, "new/val.csv": 4, "new/dev.csv": 5} {
		writeQuestions(t, name, rows)
	}
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data rows.csv --out run --steps 1 --batch-size 1 "+
		"--prompt-length 2 --threads 1 --text-column q --target-column a --max-target-length 2"),
		"--model", cmdtest.ModelDir)...)

	code, _, stderr := cmdtest.Run(t, nil, "eval", "run", "--data", "new")
	assert.NotZero(t, code)
	assert.Regexp(t, `could be \S*dev.csv, or \S*val.csv`, stderr)

	require.NoError(t, os.Remove("new/val.csv"))
	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", "run", "--data", "new"), `"examples":5`)
}

func TestPreviewReportsATestFileThatTrainingWouldNotRead(t *testing.T) {
	t.Chdir(t.TempDir())
	writeQuestions(t, "train.csv", 4)
	cmdtest.WriteFile(t, ".", "test.csv", "other,columns\nb,c\n")
	out := cmdtest.MustRun(t, nil, strings.Fields("data preview --data train.csv --text-column q --target-column a")...)
	assert.Regexp(t, `custom test: not read: test.csv.*"q" is missing`, out)
}

func TestARefusalNamesOnlyFlagsThatItsCommandTakes(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.Mkdir("twice", 0o700))
	writeQuestions(t, "train.csv", 30)
	writeQuestions(t, "twice/train.csv", 2)
	cmdtest.WriteFile(t, ".", "twice/train.jsonl", `{"q": "a", "a": "x"}`)
	cmdtest.WriteFile(t, ".", "test.csv", "q,a,origin\nd,x,train\ne,x,test\n")
	code, stderr := trainOnLayout(t, "--data . --out run")
	require.Zero(t, code, stderr)

	_, stderr = trainOnLayout(t, "--data twice --out other")
	assert.Contains(t, stderr, "train.jsonl; pass one as --data")

	_, _, stderr = cmdtest.Run(t, nil, "predict", "run", ".")
	assert.Contains(t, stderr, `that column "origin" marks; pass a file as --data`)

	_, _, stderr = cmdtest.Run(t, nil, "eval", "run", "--split", "test")
	assert.Contains(t, stderr, "name the data with --data, and pass --split-column origin")
	out := cmdtest.MustRun(t, nil, strings.Fields("eval run --split test --data . --split-column origin")...)
	assert.Contains(t, out, `"examples":1,`)
}

func TestAnEarlierSweepKeepsTheFilesThatItChose(t *testing.T) {
	t.Chdir(t.TempDir())
	require.NoError(t, os.MkdirAll("set/data", 0o700))
	cmdtest.WriteFile(t, ".", "set/data/train.jsonl", `{"q": "a", "a": "x", "split": "train"}`+"\n"+
		`{"q": "b", "a": "x", "split": "val"}`)
	sweep := append(strings.Fields("sweep --data set --out swept --steps 1 --batch-size 1 --methods lora "+
		"--threads 1"+layoutColumns), "--model", cmdtest.ModelDir, "--seeds")
	cmdtest.MustRun(t, nil, append(sweep, "1")...)

	// Format 11 named the file from the root, and preferred JSON Lines to a copy.
	dir := filepath.Join("swept/runs", listDir(t, "swept/runs")[0])
	earlier, err := run.Open(dir)
	require.NoError(t, err)
	earlier.Settings.Format = 11
	const file = "./data/train.jsonl"
	earlier.Settings.TaskConfigs[0].Files = map[string]string{"train": file, "val": file}
	encoded, err := json.Marshal(earlier)
	require.NoError(t, err)
	cmdtest.WriteFile(t, dir, "job.json", string(encoded))
	writeQuestions(t, "set/data/train.csv", 5)

	cmdtest.MustRun(t, nil, append(sweep, "1,2")...)
	assert.Len(t, listDir(t, "swept/runs"), 2)
}
