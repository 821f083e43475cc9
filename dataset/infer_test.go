package dataset

import (
	"bytes"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestInferConfigReadsLayouts(t *testing.T) {
	const a, b = `{"t":"é","l":"y"}`, `{"t":"b","l":"n"}`
	named := Dialect{Columns: []string{"t", "l"}}
	for _, tt := range []struct {
		file, data string
		dialect    Dialect
		want       string // want is the first source, or the start of the error.
	}{
		{"array.json", "[\n" + a + ",\n" + b + "]", Dialect{}, "é"},
		{"ids.json", `{"z":` + a + `,"a":` + b + "}", Dialect{}, "é"},
		{"splits.json", `{"test":[],"train":[` + a + "," + b + "]}", Dialect{}, "é"},
		{"lists.json", `[["é","y"],["b",["n","y"]]]`, named, "é"},
		{"\u023a\u023a.CSV", "t;l\n\xe9;y\nb;n\n", Dialect{Delimiter: ";", Encoding: "latin1"}, "é"},
		{"literal.tsv", "\"a\" b\t-1\nb\t1\n", named, `"a" b`},
		{"span.tsv", "t\tl\n\"a\ty\nb\"\tn\n", Dialect{}, "span.tsv: line 2: a quoted field"},
		{"span.tsv", "t\tl\n\"a\ty\nb\"\tn\n", Dialect{Quoting: "none"}, `"a`},
		{"utf16.csv", "\xff\xfe" + strings.Join(strings.Split("t,l\na,y\nb,n", ""), "\x00") + "\x00", Dialect{}, "a"},
		{"bom.json", "\ufeff[" + a + "," + b + "]", Dialect{Encoding: "utf-8"}, "é"},
		{"bad.csv", "t,l\n\xe9,y\nb,n\n", Dialect{Encoding: "utf-8"}, `bad.csv:2: field "t" is not valid UTF-8`},
		{"bom.csv", "\ufefft,l\né,y\nb,n\n", Dialect{Encoding: "latin1"}, "é"},
		{"unmarked.csv", "t\x00,\x00l\x00\n\x00", Dialect{},
			"unmarked.csv: the header is not valid UTF-8; set encoding"},
		{"unnamed.csv", "t,l,,\né,y,,\nb,n,,\n", Dialect{}, "é"},
		{"cr.csv", "t,l\r\"a\rb\",y\rb,n\r", Dialect{}, "a\nb"},
		{"cr.tsv", "t\tl\ré\ty\rb\tn", Dialect{}, "é"},
		{"cr.jsonl", a + "\r" + b + "\r", Dialect{}, "é"},
		{"crcrlf.csv", "t,l\r\r\né,y\r\r\nb,n\r\r\n", Dialect{}, "é"},
		{"inner-cr.csv", "t,l\na\rb,y\nb,n\n", Dialect{}, "a\rb"},
		{"quote.csv", "t;l\n'a;\"b\" it''s';y\ndon't;n\n", Dialect{Quote: "'"}, `a;"b" it's`},
		{"inch.csv", "t,l\n5\" nail,y\nb,n\n", Dialect{}, `5" nail`},
		{"tail.csv", "t,l\n\"a\" b,y\nb,n\n", Dialect{}, "tail.csv:2: invalid quoting"},
		{"tabs.txt", "a, b\ty\nb\tn\n", named, "a, b"},
		{"semicolons.txt", "a, \"b;y\nb;n\n", named, `a, "b`},
		{"header.csv", "t,l\né,y\nb,n\n", named, "é"},
		{"renamed.csv", "T,class\né,y\nb,n\n", named, "é"},
		{"twice.csv", "t,l\né,y\nt,l\nb,n\n", Dialect{}, "é"},
		{"other.csv", "x,y\na,0\nb,1\nc,0\nd,1\n", named, `column "l" has "y" in its first row`},
		{"unused.csv", "t,l,x,x\né,y,\xff,\nb,n\n", Dialect{}, "é"},
		{"unused.jsonl", `{"t":"NaN","l":"y","x":NaN,"z":"` + "\xff\"}\n" + b, Dialect{}, "NaN"},
		{"unused.json", `[{"t":"é","l":"y","x":-Infinity,"z":"` + "\xff\"}," + b + "]", Dialect{}, "é"},
		{"nosplit.json", `{"test":[` + a + "," + b + "]}", Dialect{}, "nosplit.json: the document has no split train"},
		{"bare.csv", "a,y\nb,n\n", Dialect{}, `bare.csv:2: column "l" is missing`},
		{"\u023a", "", Dialect{}, "cannot open the train split"},
	} {
		fsys := fstest.MapFS{tt.file: {Data: []byte(tt.data)}}
		d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: "{t}", Answer: "l", Dialect: tt.dialect},
			Inference{File: tt.file, Classify: true})
		if err != nil {
			assert.Truef(t, strings.HasPrefix(err.Error(), tt.want), "%s: got %v, want %s", tt.file, err, tt.want)

			continue
		}
		got := must(Load(fsys, must(NewTask(d)), "train", "")).Train
		require.Len(t, got, 2, tt.file)
		assert.Equal(t, tt.want, got[0].Source, tt.file)
	}
}

func TestInferredLabelsRejectIndices(t *testing.T) {
	fsys := fstest.MapFS{
		"train.csv": {Data: []byte("t,l\na,spam\nb,wanted\n")},
		"test.csv":  {Data: []byte("t,l\na,1\n")},
	}
	task := inferTask(t, fsys, "", io.Discard)
	_, err := Load(fsys, task, "test", "")
	assert.ErrorContains(t, err, "want spam or wanted", "want an error that lists the labels")
}

func infer(fsys fs.FS, file string, log io.Writer) (TaskConfig, error) {
	return InferConfig(fsys, TaskConfig{Name: "x", Source: "{t}", Answer: "l"},
		Inference{File: file, Classify: true, Logger: slog.New(slog.NewTextHandler(log, nil))})
}

func inferTask(t *testing.T, fsys fs.FS, file string, log io.Writer) Task {
	t.Helper()
	d, err := infer(fsys, file, log)
	require.NoError(t, err)
	return must(NewTask(d))
}

func TestInferLabels(t *testing.T) {
	often := func(values string) string { return strings.Repeat(values+" & ", 30) }
	for _, c := range []struct {
		values string // The label of each row is JSON, and " & " separates the rows.
		want   string // want is the classes and the last targets, or a part of the error.
		warns  string
	}{
		{`[1,0] & [0,1]`, `[0 1] ["0" "1"]`, ""},
		{`"[0. 0. 1.]" & "[1. 0. 0.]"`, `[0 1 2] ["2" "0"]`, ""},
		{`[true,true,false] & [false,false,false]`, `multi [0 1 2] ["0, 1" ""]`, ""},
		{`"1,0,1" & "0,1,0"`, `multi [0 1 2] ["0, 2" "1"]`, "splitting"},
		{`[0] & [0,1] & []`, `multi [0 1] ["0, 1" ""]`, ""},
		{`"0,1" & "0,3" & "1,3" & 2`, `multi [0 1 2 3] ["1, 3" "2"]`, "splitting"},
		{`"0 12" & "3"`, `multi [0 12 3] ["0, 12" "3"]`, "splitting"},
		{`"a" & "b" & "b|a" & ""`, `multi [a b] ["a, b" ""]`, "splitting"},
		{`"a" & "a b" & "b"`, `multi [a b] ["a, b" "b"]`, "splitting"},
		{`"a x" & "a y" & "a z" & "b x" & "b y" & "b z"`, "6 occur once", ""},
		{`"so, a" & "so, b" & "c" & "d"`, "4 occur once", ""},
		{`"a" & "a; b" & "b"`, `multi [a b] ["a, b" "b"]`, "splitting"},
		{`"['a', \"b's\"]" & "('a',)"`, `multi [a b's] ["a, b's" "a"]`, ""},
		{`"['a' 'b']" & "{b}"`, `multi [a b] ["a, b" "b"]`, ""},
		{`["x, y"] & ["z"]`, `multi [x, y z] ["x; y" "z"]`, ""},
		{`"Arts, Culture" & "Sports"`, `[Arts, Culture Sports] ["Arts, Culture" "Sports"]`, ""},
		{`"up" & "far up" & "far in" & "in" & "up" & "in"`, `[far in far up in up] ["up" "in"]`, ""},
		{`"[deleted]" & "kept"`, `[[deleted] kept] ["[deleted]" "kept"]`, ""},
		{`0 & 1.0 & "1" & "0.00"`, `[0 1] ["1" "0"]`, ""},
		{`"y" & " n"`, `[n y] ["y" "n"]`, "white space"},
		{`"a_b" & "A b"`, `[A b a_b] ["a_b" "A b"]`, ""},
		{`0 & 1 & null & NaN & "" & "nan" & "?" & "NA" & -100`, `[0 1] ["0" "1"]`, "rows=7"},
		{`"a" & "b" & -1`, `[a b] ["a" "b"]`, "rows=1"},
		{`"a" & "b" & "None"`, `[None a b] ["b" "None"]`, "often means unlabeled"},
		{often(`0 & 1 & 2`) + `-1`, "may be a class or mark unlabeled rows", ""},
		{often(`-1 & 0 & 1`) + `-1`, `[-1 0 1] ["1" "-1"]`, "often means unlabeled"},
		{`-1 & 1`, `[-1 1] ["-1" "1"]`, ""},
		{`2.5 & 2.5 & 1 & 1`, "continuous scores", ""},
		{`"2,5" & "3,05"`, "continuous scores", ""},
		{`"3,5" & "4,0" & "1,5"`, "continuous scores", ""},
		{`[0.1,0.9] & [0.8,0.2]`, "continuous scores", ""},
		{`"a" & "b" & "c" & "d" & "d"`, "3 occur once", ""},
		{`["O","O","B"] & ["O"]`, "repeats a label", ""},
		{`["a","b"] & ["b","a"]`, "the same labels in every row", ""},
		{`{"a":1} & {"b":1}`, "is an object", ""},
	} {
		var data []byte
		for i, value := range strings.Split(c.values, " & ") {
			data = fmt.Appendf(data, `{"t": "row %d", "l": %s}`+"\n", i, value)
		}

		fsys := fstest.MapFS{"train.jsonl": {Data: data}, "val.jsonl": {Data: data}}
		var log strings.Builder
		d, err := infer(fsys, "", &log)
		got := fmt.Sprint(err)
		if err == nil {
			split := must(Load(fsys, must(NewTask(d)), "train", ""))
			split.Warn(0, nil, slog.New(slog.NewTextHandler(&log, nil)))
			last := split.Train[len(split.Train)-2:]
			got = fmt.Sprintf("%v %q", split.Task.LabelNames(), []string{last[0].Target, last[1].Target})
			if d.MultiLabel {
				got = "multi " + got
			}
		}

		if got != c.want {
			assert.Errorf(t, err, "%.60s", c.values)
			assert.Containsf(t, got, c.want, "%.60s", c.values)
		}

		assert.Equalf(t, c.warns != "", strings.Contains(log.String(), "WARN"), "%.60s", c.values)
		assert.Containsf(t, log.String(), c.warns, "%.60s", c.values)
	}
}

func TestHoldoutKeepsEqualInputsTogether(t *testing.T) {
	data := []byte("t,l\n")
	for i := range 100 {
		data = fmt.Appendf(data, "row %d,a\nRow  %d,b\nrow %d,a\n", i, i, i)
	}

	fsys := fstest.MapFS{"train.csv": {Data: data}}
	task := inferTask(t, fsys, "", io.Discard)
	train := must(LoadTraining(fsys, task, ""))
	val := must(Load(fsys, task, "val", ""))
	n := len(val.Eval)
	assert.Zero(t, val.Overlap(train))
	assert.Equal(t, 300, n+train.Len())
	assert.Positive(t, n)
	assert.Zero(t, n%3, "want all three copies of each input")

	whole, _ := task.WholeFile(fsys, "train.csv", "test")
	got := must(Load(fsys, whole, "test", "")).Overlap(train)
	assert.Equalf(t, train.Len(), got, "the whole file overlaps in %d rows", got)
}

// Training and evaluation find the same validation split wherever the data has one.
func TestValidationSplitIsFound(t *testing.T) {
	const train, val = "t,l\na,y\nb,n\n", "t,l\nv,y\n"
	const document = `{"train":[{"t":"a","l":"y"},{"t":"b","l":"n"}],"dev":[{"t":"v","l":"y"}]}`
	for _, c := range []struct {
		file  string
		files map[string]string
		found bool
	}{
		{"train.csv", map[string]string{"train.csv": train, "valid.csv": val}, true},
		{"Train.csv", map[string]string{"Train.csv": train, "DEV.tsv": "t\tl\nv\ty\n"}, true},
		{"a_train.csv", map[string]string{"a_train.csv": train, "a_dev.csv": val, "b_dev.csv": train}, true},
		{"training.csv", map[string]string{"training.csv": train, "validation.csv": val}, true},
		{"rows.csv", map[string]string{"rows.csv": train, "val.csv": val}, true},
		{"all.json", map[string]string{"all.json": document}, true},
		{"", map[string]string{"train.json": document}, true},
		{"all.csv", map[string]string{"all.csv": "t,l,split\na,y,train\nv,y,dev\nx,y,test\nb,n,train\n"}, true},
		{"rows.csv", map[string]string{"rows.csv": train, "val.csv": "x,y\n1,2\n"}, false},
		{"train.csv", map[string]string{"train.csv": train, "test.csv": val}, false},
		{"val.csv", map[string]string{"val.csv": train}, false},
	} {
		fsys := fstest.MapFS{}
		for name, data := range c.files {
			fsys[name] = &fstest.MapFile{Data: []byte(data)}
		}
		task := inferTask(t, fsys, c.file, io.Discard)
		assert.Equalf(t, 2, must(LoadTraining(fsys, task, "")).Len(), "%v", c.files)

		if !c.found {
			assert.Emptyf(t, task.Config().Files["val"], "%v: validates on", c.files)

			continue
		}

		tasks := []Task{task}
		d := task.Config()
		if c.file != "" {
			d.Files = nil // Adapters do not record file names.
			inFile, err := must(NewTask(d)).InData(fsys, c.file, "")
			require.NoError(t, err)
			tasks = append(tasks, inFile)
		}

		for _, task := range tasks {
			s, err := Load(fsys, task, "val", "")
			require.NoErrorf(t, err, "%v", c.files)
			require.Lenf(t, s.Eval, 1, "%v", c.files)
			assert.Equalf(t, "v", s.Eval[0].Source, "%v", c.files)
		}
	}
}

func TestEvaluationLabels(t *testing.T) {
	fsys := fstest.MapFS{
		"train.csv": {Data: []byte("t,l\na,0\nb,1\nc,2\n")},
		"test.csv":  {Data: []byte("t,l\na,0.0\nb, 1\nc,7\nd,\ne,-1\n")},
	}
	s := must(Load(fsys, inferTask(t, fsys, "", io.Discard), "test", ""))
	// The classes 0, 1 and 7 have an F1 of 1, 2/3 and 0.
	got := fmt.Sprint(must(s.Score([]string{"0", "1", "1"})), s.Skipped, fmt.Sprintln(s.Unseen()))
	assert.Equal(t, "accuracy 66.67, f1_macro 55.56 {2 0 0 0}1 [7]\n", got)
}

// records returns the header and the rows of a table with the field t.
func records(config TaskConfig, format, data string) ([][]string, error) {
	in, err := config.OpenStream(strings.NewReader(data), "input", format, []string{"t"})
	if err != nil {
		return nil, err
	}
	got := [][]string{in.Table().Columns}
	err = in.Each(func(Row) error {
		got = append(got, in.Table().Cells())
		return nil
	})
	return got, err
}

func TestOpenTable(t *testing.T) {
	for _, tt := range []struct {
		dialect            Dialect
		format, data, want string
	}{
		{Dialect{Delimiter: ";"}, "csv", "\ufeff\"i\",t\n1,a;b\n", "[[i t] [1 a;b]]"},
		{Dialect{Delimiter: ";"}, "csv", "i;t\n1;a,b\n", "[[i t] [1 a,b]]"},
		{Dialect{Delimiter: ";"}, "tsv", "i\tt\n1\t\"a\n2\tb\n", `[[i t] [1 "a] [2 b]]`},
		{Dialect{Encoding: "latin1"}, "csv", "t\na\n\xe9\n", "[[t] [a] [é]]"},
		{Dialect{Encoding: "utf-16le"}, "csv", "t\x00\n\x00\xe9\x00", "[[t] [é]]"},
		{Dialect{Columns: []string{"t", "l"}}, "tsv", "a\t1\n", "[[t l] [a 1]]"},
		{Dialect{Columns: []string{"t", "l"}}, "csv", "t\na\n", "[[t] [a]]"},
		{Dialect{Quote: "'"}, "csv", "t\r'a,b'\r", "[[t] [a,b]]"},
	} {
		got, err := records(TaskConfig{Dialect: tt.dialect}, tt.format, tt.data)
		assert.NoError(t, err, tt.data)
		assert.Equalf(t, tt.want, fmt.Sprint(got), "%q", tt.data)
	}
}

func TestQuestionableRowsAreReported(t *testing.T) {
	fsys := fstest.MapFS{"all.csv": {Data: []byte("t,l,set\na,y,train\n ,n,train\nb,n,bus\n")}}
	var text strings.Builder
	task := inferTask(t, fsys, "all.csv", &text)
	log := slog.New(slog.NewTextHandler(&text, nil))
	must(LoadTraining(fsys, task, "")).Describe(nil, log)
	must(Load(fsys, task, "train", "")).Warn(0, nil, log)
	got := text.String()
	assert.Contains(t, got, "column=set")
	assert.Equal(t, 2, strings.Count(got, "no input text"), "want warnings about the split column and the empty input")
}

// The options of training are binding for its own file, but only defaults for any other.
func TestDetectionOverridesOnlyInheritedOptions(t *testing.T) {
	const objects = `{"t":"é","l":"y"}` + "\n" + `{"t":"b","l":"n"}`
	type row struct {
		T string `parquet:"t"`
		L string `parquet:"l"`
	}
	var columnar bytes.Buffer
	require.NoError(t, parquet.Write(&columnar, []row{{"é", "y"}, {"b", "n"}}))
	named := Dialect{Columns: []string{"t", "l"}}

	for _, tt := range []struct {
		file, data string
		dialect    Dialect
		want       string
	}{
		{"commas.csv", "t,l\né,y\nb,n\n", Dialect{Delimiter: ";"}, `separated by ",", but delimiter is ";"`},
		{"reordered.csv", "l,t\ny,é\nn,b\n", named, "has a header, whose columns differ from columns"},
		{"wider.csv", "t,l,x\né,y,1\nb,n,2\n", named, "has a header, whose columns differ from columns"},
		{"a.jsonl", objects, Dialect{Delimiter: ";"}, "delimiter has no effect on a .jsonl file"},
		{"a.ndjson", objects, Dialect{Quote: "'"}, "quote has no effect on a .ndjson file"},
		{"a.json", objects, Dialect{Quoting: "none"}, "quoting has no effect on a .json file"},
		{"objects.jsonl", objects, named, "columns has no effect on JSON objects"},
		{"a.parquet", columnar.String(), Dialect{Encoding: "latin1"}, "encoding has no effect on a .parquet file"},
	} {
		t.Run(tt.file, func(t *testing.T) {
			fsys := fstest.MapFS{tt.file: {Data: []byte(tt.data)}}
			config := TaskConfig{Name: "x", Source: "{t}", Answer: "l", Dialect: tt.dialect}
			_, err := InferConfig(fsys, config, Inference{File: tt.file, Classify: true})
			assert.ErrorAs(t, err, new(*DialectError))
			assert.ErrorContains(t, err, tt.want)

			config.Files = map[string]string{"val": "./" + tt.file}
			inherited, err := Load(fsys, must(NewTask(config)), "val", "")
			require.NoError(t, err)
			assert.Equal(t, "é", inherited.Eval[0].Source)
		})
	}
}

func TestOpenTableObeysExplicitOptions(t *testing.T) {
	for _, tt := range []struct {
		name     string
		dialect  Dialect
		explicit string
		data     string
		want     []string // want is the header, followed by the first record.
		wantErr  string
	}{
		{name: "quote with an inherited delimiter", dialect: Dialect{Delimiter: ";", Quote: "'"}, explicit: "quote",
			data: "i,t\n1,'a,b'\n", want: []string{"i", "t", "1", "a,b"}},
		{name: "quoting with an inherited delimiter", dialect: Dialect{Delimiter: ";", Quoting: "none"},
			explicit: "quoting", data: "i,t\n1,\"a\"\n", want: []string{"i", "t", "1", `"a"`}},
		{name: "renamed column", dialect: Dialect{Columns: []string{"id", "t"}}, explicit: "columns",
			data: "i,t\n1,a\n", want: []string{"id", "t", "1", "a"}},
		{name: "empty value", explicit: "delimiter", data: "i;t\n1;a\n", want: []string{"i", "t", "1", "a"}},
		{name: "either byte order", dialect: Dialect{Encoding: "UTF-16"}, explicit: "encoding",
			data: "\xfe\xff\x00t\x00\n\x00a", want: []string{"t", "a"}},
		{name: "other byte order", dialect: Dialect{Encoding: "utf-16le"}, explicit: "encoding",
			data: "\xfe\xff\x00t\x00\n\x00a", want: []string{"t", "a"}},
		{name: "unknown encoding", dialect: Dialect{Encoding: "latin99"}, explicit: "encoding",
			data: "t\na\n", wantErr: "unknown encoding"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			config := TaskConfig{Dialect: tt.dialect}
			config.Explicit = []string{tt.explicit}
			got, err := records(config, "csv", tt.data)
			if tt.wantErr != "" {
				assert.ErrorContains(t, err, tt.wantErr)
				return
			}

			require.NoError(t, err)
			assert.Equal(t, tt.want, slices.Concat(got...))
		})
	}
}

func TestAnEmptyTrainingFileIsNamed(t *testing.T) {
	_, err := infer(fstest.MapFS{"rows.csv": {}}, "rows.csv", io.Discard)
	assert.ErrorContains(t, err, "rows.csv has no examples")
}
