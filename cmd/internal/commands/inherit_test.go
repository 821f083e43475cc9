package commands

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub/hubtest"
)

// Each setting that turns a row into the model's input reaches every command that is given the adapter.
func TestInputSettingsTravelWithTheAdapter(t *testing.T) {
	const (
		text   = "--data train.jsonl --text-column q --target-column a"
		pair   = "--data train.jsonl --text-column q --text-column c --target-column a"
		labels = "--data train.jsonl --text-column q --label-column n"
		list   = "--data train.jsonl --text-column q --target-column items"
		config = "--task t.toml"
		row    = `{"q": "which lamp", "c": "hall", "a": "the left", "n": 0, "items": ["x", "y"]}`
	)
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "val.jsonl", row+"\n")
	cmdtest.WriteFile(t, ".", "train.jsonl", `{"q": "a", "c": "b", "a": "c", "n": 0, "items": ["x"]}`+"\n"+
		`{"q": "d", "c": "e", "a": "f", "n": 1, "items": []}`+"\n")
	cmdtest.WriteFile(t, ".", "t.toml", "name = 't'\nsource = 'Is {q} on?'\nanswer = 'n'\n"+
		"labels = [{data = 0, target = 'no'}, {data = 1, target = 'yes'}]\n[templates.short]\nsource = '{q}?'")
	cmdtest.WriteFile(t, ".", "words.toml", "name = 'w'\nsource = '{items}'\nanswer = 'a'\nlist_separator = ' '")

	for _, c := range []struct{ name, first, again, source string }{
		{"prefix", text + " --source-prefix find:", text, "find:which lamp"},
		{"source length", text + " --max-source-length 4", text, "which lamp"},
		{"target length", text + " --max-target-length 3", text, "which lamp"},
		{"order of columns", pair, "--text-column c " + text, "q: which lamp c: hall"},
		{"label names", labels + " --label-names off,on", labels, "which lamp"},
		{"target list", list + " --target-list sequence", list, "which lamp"},
		{"template", config + " --template short", config, "which lamp?"},
		{"prefix of a task config", config + " --source-prefix find:", config, "find:Is which lamp on?"},
		{"list separator", "--task words.toml", "--data train.jsonl --text-column items --target-column a", "x y"},
		{"wording of a task config", config, labels, "Is which lamp on?"},
	} {
		t.Run(c.name, func(t *testing.T) {
			first, second, exported, merged := t.TempDir(), t.TempDir(), t.TempDir(), t.TempDir()
			train := func(flags string, args ...string) {
				const quick = "train --steps 1 --batch-size 1 --threads 1 --head lm --metric-for-best loss "
				cmdtest.MustRun(t, nil, append(strings.Fields(quick+flags), args...)...)
			}
			const lora = "--method lora --eval-first=false --max-target-length 9 "
			train(lora+c.first, "--out", first, "--model", cmdtest.ModelDir)
			train(c.again, "--out", second, "--init", first)
			cmdtest.MustRun(t, nil, "export", first, "--out", exported, "--base-model", cmdtest.ModelDir)
			cmdtest.MustRun(t, nil, "export", first, "--out", merged, "--format", "merged")

			type line struct{ Loss float64 }
			losses := func(dir string) []line {
				return cmdtest.JSONLines[line](t, string(testutil.ReadFile(t, dir+"/eval.jsonl")))
			}
			want := losses(first)[len(losses(first))-1].Loss
			assert.InEpsilon(t, want, losses(second)[0].Loss, 1e-6, "--init")

			if c.name != "target list" { // Without its flag, the list is refused.
				args := append(strings.Fields("eval --split val "+c.again), "--model", merged)
				out := cmdtest.MustRun(t, nil, args...)
				assert.InEpsilon(t, want, cmdtest.JSONLines[line](t, out)[0].Loss, 1e-5, "eval with those flags")
			}

			users := [][]string{{first}, {exported}, {"--model", merged}}
			if c.again == config {
				users = append(users, []string{first, "--task", "t.toml"})
			}
			type prediction struct{ Answer json.RawMessage }
			var answers []string
			for _, args := range users {
				args = append(args, "--data", "val.jsonl")
				scored := cmdtest.JSONLines[line](t, cmdtest.MustRun(t, nil, append([]string{"eval"}, args...)...))
				tolerance := 1e-6
				if args[0] == "--model" { // Merging rounds the weights.
					tolerance = 1e-5
				}
				assert.InEpsilon(t, want, scored[0].Loss, tolerance, "eval %s", args)

				predicted := cmdtest.MustRun(t, nil, append([]string{"predict", "--show-source"}, args...)...)
				assert.Contains(t, predicted, `"source":"`+c.source+`"`, args)
				answers = append(answers, string(cmdtest.JSONLines[prediction](t, predicted)[0].Answer))
			}
			assert.Equal(t, answers[0], answers[1], "the exported adapter")

			for _, i := range []int{0, 2} {
				served := askServer(t, users[i], answers[i][0] == '{', row)
				assert.Contains(t, served, `"sources":["`+c.source+`"]`)
				assert.Contains(t, served, answers[i])
			}
		})
	}
}

func TestOnlyTheSameTaskInheritsAFormat(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "rows.csv", "body,title,question,reply\nlamp,on,is the lamp in the hall on,no\n")
	cmdtest.WriteFile(t, ".", "formatted.csv", "body,title\ntitle: lamp,on\n")
	const titles = " --text-column body --target-column title"
	const questions = " --text-column question --target-column reply"
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data rows.csv --method lora --steps 1 --batch-size 1 "+
		"--threads 1 --max-source-length 9 --out first"+titles), "--model", cmdtest.ModelDir,
		"--source-prefix", "title: ")...)
	cmdtest.MustRun(t, nil, strings.Fields("export first --format merged --out merged")...)

	for args, want := range map[string]string{
		"rows.csv --init first" + titles:                       "source  title: lamp\n",
		"rows.csv --init first" + questions:                    `--source-prefix: missing, want "title: " if`,
		"rows.csv --init first --source-prefix=" + questions:   "source  is the lamp in the hall on\n",
		"formatted.csv --init first" + titles:                  "most inputs already start with the inherited prefix",
		"formatted.csv --init first --source-prefix=" + titles: "source  title: lamp\n",
		"rows.csv --model merged" + titles:                     "source  lamp\n",
		"rows.csv --model merged" + questions:                  "source  is the lamp in the hall on\n",
	} {
		_, out, log := cmdtest.RunExact(t, nil, strings.Fields("data preview --data "+args)...)
		assert.Contains(t, out+log, want, args)
		if strings.HasSuffix(args, questions) {
			assert.NotContains(t, out, "truncated", args)
		}
	}

	code, _, log := cmdtest.RunExact(t, nil, strings.Fields("eval first --data formatted.csv")...)
	assert.Zero(t, code)
	assert.Contains(t, log, "reads it twice")
	code, _, log = cmdtest.RunExact(t, nil, strings.Fields("eval --model merged --data formatted.csv"+titles)...)
	assert.NotZero(t, code)
	assert.Contains(t, log, "most inputs already start with the inherited prefix")
}

func TestExportsOfADecoderCarryItsWording(t *testing.T) {
	model, err := filepath.Abs(chatModel)
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "train.csv", "q,c,a\nb,c,d\ne,f,g\n")
	train := func(args ...string) {
		cmdtest.MustRun(t, nil, append(strings.Fields("train --data train.csv --text-column q --target-column a "+
			"--method lora --steps 1 --batch-size 1 --threads 1 --eval-every -1 --max-target-length 2"), args...)...)
	}
	train("--model", model, "--out", "one", "--source-prefix", `say "it": `)
	train("--model", model, "--out", "two", "--text-column", "c")

	cmdtest.MustRun(t, nil, "export", "one", "--format", "gguf")
	assert.Contains(t, string(testutil.ReadFile(t, "one.gguf")), `"say \"it\": " + m.content`)
	assert.Contains(t, string(testutil.ReadFile(t, "one.Modelfile")), `user\nsay \x22it\x22: "`)
	code, _, log := cmdtest.Run(t, nil, "export", "two", "--format", "gguf")
	assert.Zero(t, code)
	assert.Contains(t, log, "neither fill several fields")

	cmdtest.MustRun(t, nil, "export", "one", "--format", "merged")
	serveOnHub(t, "one-merged")
	for args, want := range map[string]string{
		"one-merged z":                           `say \"it\": z`,
		"--model o/n":                            `say \"it\": x`,
		"--model one-merged --q y":               `say \"it\": y`,
		"--model one-merged --source-prefix ask": "askx",
		"--model one-merged --source-prefix=":    "x",
	} {
		code, out, log := cmdtest.RunExact(t, strings.NewReader("x\n"),
			strings.Fields("predict --show-source --max-target-length 1 "+args)...)
		require.Zero(t, code, log)
		assert.Contains(t, out, `"source":"`+want+`"`, args)
	}

	// Labels make it another task, and an adapter that was trained without the prefix does not get it.
	assert.Contains(t, cmdtest.MustRun(t, nil, strings.Fields("eval --model one-merged --data train.csv "+
		"--text-column q --label-column a")...), `"accuracy":`)
	train("--model", "one-merged", "--out", "plain", "--source-prefix=")
	cmdtest.WriteFile(t, ".", "t.toml", "name = 't'\nsource = '{q}'\nanswer = 'a'")
	assert.Contains(t, cmdtest.MustRun(t, nil, strings.Fields("predict plain --model one-merged --task t.toml "+
		"--show-source --q y")...), `"source":"y"`)

	code, _, log = cmdtest.RunExact(t, nil, "predict", "--model", "one-merged", "--q", `say "it": y`)
	assert.NotZero(t, code)
	assert.Contains(t, log, "already starts with the prefix")
	code, _, log = cmdtest.RunExact(t, nil, "predict", "one", "--q", `say "it": y`)
	assert.Zero(t, code)
	assert.Contains(t, log, "reads it twice")

	// A new job does not get the model's prefix, but a run of an earlier release keeps it.
	const again = "train --model one-merged --task t.toml --method lora --steps 1 --batch-size 1 --threads 1 " +
		"--eval-every -1 --max-target-length 2 --out "
	code, _, log = cmdtest.RunExact(t, nil, strings.Fields(again+"new")...)
	require.Zero(t, code, log)
	assert.Contains(t, log, "which a new job does not inherit")
	fresh, err := run.Open("new")
	require.NoError(t, err)
	assert.Equal(t, "{q}", fresh.Settings.TaskConfigs[0].Source)

	cmdtest.MustRun(t, nil, append(strings.Fields(again+"begun"), "--source-prefix", `say "it": `)...)
	earlier, err := run.Open("begun")
	require.NoError(t, err)
	earlier.Settings.Format, earlier.Settings.ContinuesModel = 11, true
	delete(earlier.Choices, "source-prefix")
	encoded, err := json.Marshal(earlier)
	require.NoError(t, err)
	cmdtest.WriteFile(t, "begun", "job.json", string(encoded))
	cmdtest.MustRun(t, nil, strings.Fields(again+"begun")...)

	// A merged model is not the base model of the adapters beside it.
	require.NoError(t, os.CopyFS("served/a", os.DirFS("one-merged")))
	require.NoError(t, os.CopyFS("served/b", os.DirFS("one/adapter")))
	assert.Contains(t, askServer(t, []string{"--adapter-dir", "served"}, false, `"x"`), `say \"it\": x`)
}

// askServer serves a run, and returns its response to one row.
func askServer(t *testing.T, model []string, classifies bool, row string) string {
	path := "v1/generate"
	if classifies {
		path = "v1/classify"
	}
	return cmdtest.AskServer(t, model, path, `{"show_source":true,"inputs":[`+row+`]}`)
}

// writeNotesAdapter writes an adapter that classifies the column "text" of files in a dialect.
func writeNotesAdapter(t *testing.T, dialect dataset.Dialect) string {
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "notes", Source: "{text}", Answer: "label", Dialect: dialect,
		Labels: []dataset.Label{{Data: "early"}, {Data: "late"}},
	})
	require.NoError(t, err)
	file := cmdtest.NewPrompt(t)
	file.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	require.NoError(t, adapter.Write("notes.safetensors", file))
	return "notes.safetensors"
}

// No option that described the training files misreads another file.
func TestLayoutOfTrainingIsNotForcedOnOtherFiles(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct {
		trained    dataset.Dialect
		text, want string
	}{
		{dataset.Dialect{Columns: []string{"id", "text", "label"}}, "verse,by,mood\na,b,late\n", `"text" is missing`},
		{dataset.Dialect{Columns: []string{"id", "text", "label"}}, "text,by,label\na,b,late\n", `:"a"`},
		{dataset.Dialect{Encoding: "latin1"}, "text,label\né,late\n", `:"é"`},
		{dataset.Dialect{Delimiter: "#"}, "text,label\na#b,late\n", `:"a#b"`},
		{dataset.Dialect{Delimiter: "#"}, "text#label\na,b#late\n", `:"a,b"`},
		{dataset.Dialect{Quote: "'"}, "text,label\n'a,b',late\n", `:"a,b"`},
		{dataset.Dialect{Quote: "'"}, "text,label\n\"a\",late\n", "set --quoting or --quote"},
		{dataset.Dialect{Quoting: "none"}, "text,label\n\"a\",late\n", "set --quoting or --quote"},
	} {
		path := writeNotesAdapter(t, c.trained)
		cmdtest.WriteFile(t, ".", "new.csv", c.text)
		for _, args := range []string{
			"predict " + path + " new.csv --show-source",
			"eval " + path + " --data new.csv --report",
		} {
			_, stdout, stderr := cmdtest.Run(t, nil, strings.Fields(args)...)
			if strings.HasPrefix(args, "eval") && c.want[0] == ':' { // A report need not quote the row.
				assert.Contains(t, stdout, `"examples":1`, "%s on %q: %s", args, c.text, stderr)
				continue
			}
			assert.Contains(t, stdout+stderr, c.want, "%s on %q", args, c.text)
		}
	}
}

func TestPredictReadsNoTableAsLinesSilently(t *testing.T) {
	t.Chdir(t.TempDir())
	for _, c := range []struct {
		columns           []string
		text, flags, want string
	}{
		{[]string{"label", "text"}, "late\tthe bus\n", "", "new.txt may be a table of 2 columns"},
		{[]string{"label", "text"}, "late,\"a, b\"\nearly,c\n", "", "new.txt may be a table of 2 columns"},
		{nil, "verse\tmood\nthe bus\tlate\n", "", "new.txt may be a table of 2 columns"},
		{nil, "late;a\nearly;b\n", "", "the file may be a table of several columns"},
		{[]string{"label", "text"}, "Export\nlate,a\nearly,b\n", "", "the file may be a table of several columns"},
		{nil, "a\nlate\tb\n", "", "a line with a tab is read as one text"},
		{[]string{"label", "text"}, "late\tthe bus\n", "--columns label,text", `"source":"the bus"`},
		{[]string{"label", "text"}, "late\tthe bus\n", "--format text", `"source":"late\tthe bus"`},
		{[]string{"label", "text"}, "yes, sir\nno\n", "", `"source":"yes, sir"`},
		{[]string{"label", "text"}, `{"text": "a", "id": 1}` + "\n", "", `"source":"a"`},
	} {
		path := writeNotesAdapter(t, dataset.Dialect{Columns: c.columns})
		cmdtest.WriteFile(t, ".", "new.txt", c.text)
		_, stdout, stderr := cmdtest.Run(t, nil, strings.Fields("predict "+path+" new.txt --show-source "+c.flags)...)
		assert.Contains(t, stdout+stderr, c.want, c.text)
		if c.want[0] == '"' {
			assert.NotContains(t, stderr, "table", c.text)
		} else if strings.HasPrefix(c.want, "new.txt") {
			assert.Empty(t, stdout, c.text)
		}
	}
}

func TestLayoutOfTrainingAppliesToTheSplitsOfTheRun(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "train.tsv", "1\ta\tx\n2\tb\ty\n")
	cmdtest.WriteFile(t, ".", "test.tsv", "3\tc\tx\n")
	cmdtest.WriteFile(t, ".", "new.tsv", "text\tauthor\tyear\n")
	cmdtest.MustRun(t, nil, append(strings.Fields("train --data train.tsv --columns id,verse,mood --text-column verse "+
		"--label-column mood --steps 1 --batch-size 1 --prompt-length 2 --out run --model"), cmdtest.ModelDir)...)
	stored, err := run.Open("run")
	require.NoError(t, err)
	require.NotNil(t, stored.Settings.TaskConfigs[0].Columns)

	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", "run", "--data", "test.tsv"), `"examples":1`)
	assert.Contains(t, cmdtest.MustRun(t, nil, "predict", "run", "test.tsv", "--show-source"), `"source":"c"`)

	code, stdout, stderr := cmdtest.Run(t, nil, "predict", "run", "new.tsv")
	assert.NotZero(t, code, stdout)
	assert.Contains(t, stderr, "pass --columns")
}

func TestPredictTakesNoNameOfRowsForAText(t *testing.T) {
	t.Chdir(t.TempDir())
	path := writeNotesAdapter(t, dataset.Dialect{})
	data, other := t.TempDir(), t.TempDir()
	cmdtest.WriteFile(t, data, "test.csv", "text\nin the file\n")
	cmdtest.WriteFile(t, other, "shop_test.csv", "text\nelsewhere\n")

	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{path, "-"}, `"source":"piped"`},
		{[]string{path, "--data", "-"}, `"source":"piped"`},
		{[]string{path, data}, `"source":"in the file"`},
		{[]string{"--adapter", path, data}, `"source":"in the file"`},
		{[]string{path, other}, "shop_test.csv; name the file"},
		{[]string{path, "./absent"}, "no such file"},
		{[]string{path, "absent/"}, "no such file"},
		{[]string{path, "and/or"}, `"source":"and/or"`},
		{[]string{"--task", "cb,rte"}, "want one task"},
	} {
		_, stdout, stderr := cmdtest.Run(t, strings.NewReader("piped\n"),
			append([]string{"predict", "--show-source"}, c.args...)...)
		assert.Contains(t, stdout+stderr, c.want, c.args)
	}
}

// serveOnHub publishes the files of a directory as the repository o/n.
func serveOnHub(t *testing.T, dir string) {
	files := map[string][]byte{}
	for _, name := range listDir(t, dir) {
		files[name] = testutil.ReadFile(t, dir, name)
	}
	t.Setenv("HF_ENDPOINT", hubtest.New(t, files).URL)
	t.Setenv("HF_HUB_CACHE", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
}

func TestAdapterInAModelDirectoryIsNeverIgnored(t *testing.T) {
	both, onlyAdapter := t.TempDir(), t.TempDir()
	require.NoError(t, os.CopyFS(both, os.DirFS(cmdtest.ModelDir)))
	cmdtest.WriteFile(t, both, "adapter_config.json", "{}")
	cmdtest.WriteFile(t, onlyAdapter, "adapter_config.json", "{}")
	serveOnHub(t, both)

	const hasBoth = "both a model and a PEFT adapter"
	for model, want := range map[string]string{both: hasBoth, "o/n": hasBoth, onlyAdapter: "pass it as RUN"} {
		// Training comes first and last, so that it meets an empty cache and a full one.
		for _, command := range []string{"train --dry-run", "eval --task cb", "predict", "train --dry-run"} {
			code, _, stderr := cmdtest.RunExact(t, nil, append(strings.Fields(command), "--model", model)...)
			assert.NotZero(t, code, command)
			assert.Contains(t, stderr, want, command)
		}
	}
}
