package dataset

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// inferTextAndLabel infers a task whose input is the column "text", and whose answer is "label".
func inferTextAndLabel(fsys fstest.MapFS, opt Inference) (Task, error) {
	d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: "{text}", Answer: "label"}, opt)
	if err != nil {
		return Task{}, err
	}
	return NewTask(d)
}

// pairsOf returns "source=target" for each example of a split.
func pairsOf(t testing.TB, fsys fstest.MapFS, task Task, split string) (pairs []string) {
	t.Helper()
	s, err := Load(fsys, task, split, "")
	require.NoError(t, err)
	examples := s.Eval
	if split == splitTrain {
		examples = s.Train
	}
	for _, e := range examples {
		pairs = append(pairs, e.Source+"="+e.Target)
	}
	return pairs
}

// trainingPairs returns pairsOf the training split of a file.
func trainingPairs(t testing.TB, name string, data []byte, classify bool) []string {
	t.Helper()
	fsys := fstest.MapFS{name: {Data: data}}
	task, err := inferTextAndLabel(fsys, Inference{File: name, Classify: classify, HasVal: true})
	require.NoError(t, err, "%s: %q", name, data)
	return pairsOf(t, fsys, task, splitTrain)
}

func TestOrdinaryFilesEqualTheirCleanTwin(t *testing.T) {
	const rows = "tea,hot\n,cold\nice,cold\n"
	const a, b, c = `{"text":"tea","label":"hot"}`, `{"text":"","label":"cold"}`, `{"text":"ice","label":"cold"}`
	for name, data := range map[string]string{
		"clean.csv":             "text,label\n" + rows,
		"capitals.csv":          "Text,LABEL\n" + rows,
		"spaces-in-names.csv":   "text ,label \n" + rows,
		"padded.csv":            "text, label\ntea, hot\n, cold\nice, cold\n",
		"title.csv":             "Drinks\nExported on Monday\n\ntext,label\n" + rows,
		"padded-title.csv":      "Drinks,\n,\ntext,label\n" + rows,
		"hint.csv":              "sep=;\ntext;label\ntea;hot\n;cold\nice;cold\n",
		"empty-rows.csv":        "\ntext,label\n,\n" + rows + "  \n,\n",
		"final-delimiters.csv":  "text,label\ntea,hot,\n,cold,\nice,cold,\n",
		"name-in-a-row.csv":     "id,text,label,kind\n1,tea,hot,text\n2,,cold,label\n3,ice,cold,text\n",
		"short-quoted-row.tsv":  "text\tlabel\tnote\n\"tea\"\thot\tx\n\"\"\tcold\nice\tcold\ty\n",
		"invisible-label.csv":   "text,label\ntea,hot\n,cold\nice,cold\u200b\n",
		"null.jsonl":            a + "\n" + `{"text":null,"label":"cold"}` + "\n" + c + "\n\n",
		"nan.jsonl":             a + "\n" + `{"text":NaN,"label":"cold"}` + "\n" + c,
		"capitals.jsonl":        strings.ReplaceAll(a+"\n"+b+"\n"+c, "text", "Text"),
		"array.jsonl":           "[" + a + "," + b + "," + c + "]",
		"rows-under-a-key.json": `{"drinks":[` + a + "," + b + "," + c + "]}",
	} {
		assert.Equal(t, []string{"tea=hot", "=cold", "ice=cold"}, trainingPairs(t, name, []byte(data), true), name)
	}
}

func TestRuleBelowTheHeaderIsNoExample(t *testing.T) {
	for _, test := range []struct {
		table string
		want  int
	}{
		{"|text|label|\n|:---|---:|\n|good|pos|\n|bad|neg|\n", 2},
		{"text,label\r\n----,-----\r\ngood,pos\r\nbad,neg\r\n", 2},
		{"text,label\n---,neg\ngood,pos\nbad,neg\n", 3},
	} {
		assert.Len(t, trainingPairs(t, "train.csv", []byte(test.table), true), test.want, test.table)
	}
}

func TestEmptyRowIsNoExampleOfGeneration(t *testing.T) {
	got := trainingPairs(t, "rows.csv", []byte("text,label\na,b\n,\nc,\n"), false)
	assert.Equal(t, []string{"a=b", "c="}, got)
}

// tableRow is a row of the tables that TestOneTableInEveryFormat draws. A nil text is missing.
type tableRow struct {
	Unused string  `parquet:"unused"        json:"unused"`
	Text   *string `parquet:"text,optional" json:"text"`
	Label  string  `parquet:"label"         json:"label"`
}

// encodeTable returns a file of each format, by its name.
func encodeTable(t testing.TB, table []tableRow) map[string][]byte {
	t.Helper()
	delimited := func(comma rune) []byte {
		var b bytes.Buffer
		w := csv.NewWriter(&b)
		w.Comma = comma
		records := [][]string{{"unused", "text", "label"}}
		for _, row := range table {
			record := []string{row.Unused, "", row.Label}
			if row.Text != nil {
				record[1] = *row.Text
			}
			records = append(records, record)
		}
		require.NoError(t, w.WriteAll(records))
		return b.Bytes()
	}

	var lines, columns bytes.Buffer
	for _, row := range table {
		require.NoError(t, json.NewEncoder(&lines).Encode(row))
	}
	require.NoError(t, parquet.Write(&columns, table))
	return map[string][]byte{
		"commas.csv": delimited(','), "semicolons.csv": delimited(';'), "tabs.tsv": delimited('\t'),
		"commas.csv.gz": gzipped(t, delimited(',')), "lines.jsonl": lines.Bytes(),
		"lines.jsonl.zst": zstdPacked(t, lines.Bytes()), "array.json": must(json.MarshalIndent(table, "", " ")),
		"columns.parquet": columns.Bytes(),
	}
}

func TestOneTableInEveryFormat(t *testing.T) {
	parts := []string{
		"a", "text", "label", " ", ", ", ",", ";", "|", "\t", "\n", `"`, `""`, "'", `\`, "#", "{", "]", "é", "語", "😀",
		"007", "1.50", "null", "NaN", "True", "sep=;",
	}
	for seed := range uint64(100) {
		r := rand.New(rand.NewPCG(seed, 0))
		draw := func() (text string) {
			for range r.IntN(5) {
				text += parts[r.IntN(len(parts))]
			}
			return text
		}

		table := make([]tableRow, 1+r.IntN(12))
		var want []string
		for i := range table {
			text := draw()
			table[i] = tableRow{Unused: draw(), Text: &text, Label: fmt.Sprintf("(%s)", draw())}
			if text == "" && r.IntN(2) == 0 {
				table[i].Text = nil
			}
			want = append(want, text+"="+table[i].Label)
		}

		for name, data := range encodeTable(t, table) {
			fsys := fstest.MapFS{name: {Data: data}}
			d := TaskConfig{Name: "x", Source: "{text}", Answer: "label", Files: map[string]string{splitTrain: name}}
			if _, err := Load(fsys, must(NewTask(d)), splitTrain, ""); err != nil && name == "tabs.tsv" {
				// A quoted line break is also valid where quotes are literal, so such a file needs the option.
				require.ErrorContains(t, err, "quoting", "seed %d", seed)
				d.Quoting = "csv"
			}
			require.Equal(t, want, pairsOf(t, fsys, must(NewTask(d)), splitTrain), "seed %d, %s: %q", seed, name, data)
		}
	}
}

func TestListsHaveOneTextInJSONAndParquet(t *testing.T) {
	table := []struct {
		Words   []string  `parquet:"words,list"   json:"words"`
		Numbers []float64 `parquet:"numbers,list" json:"numbers"`
		Flags   []bool    `parquet:"flags"        json:"flags"`
		Label   string    `parquet:"label"        json:"label"`
	}{
		{[]string{"a", "it's"}, []float64{0.5, 1e-7}, []bool{true, false}, "x"},
		{[]string{}, []float64{}, []bool{}, "y"},
	}
	var columns bytes.Buffer
	require.NoError(t, parquet.Write(&columns, table))

	task := must(NewTask(TaskConfig{Name: "x", Source: "{words}|{numbers}|{flags}", Answer: "label"}))
	files := map[string][]byte{"train.parquet": columns.Bytes(), "train.json": must(json.Marshal(table))}
	for name, data := range files {
		got := pairsOf(t, fstest.MapFS{name: {Data: data}}, task, splitTrain)
		assert.Equal(t, []string{"a, it's|0.5, 1e-07|True, False=x", "||=y"}, got, name)
	}
}

// See testdata/make_types_parquet.py.
func TestParquetTypesHavePythonsTextOrAreRefused(t *testing.T) {
	load := func(writerAndColumn string) (*Split, error) {
		writer, column, _ := strings.Cut(writerAndColumn, "/")
		fsys := fstest.MapFS{"train.parquet": {Data: testutil.ReadFile(t, "testdata/types_"+writer+".parquet")}}
		task := must(NewTask(TaskConfig{Name: "x", Source: "{" + column + "}", Answer: "answer"}))
		return Load(fsys, task, splitTrain, "")
	}

	var texts map[string][]string
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, "testdata/types.json"), &texts))
	for column, want := range texts {
		split, err := load(column)
		require.NoError(t, err, column)
		assert.Equal(t, want, []string{split.Train[0].Source, split.Train[1].Source}, column)
	}

	for column, want := range map[string]string{
		"pyarrow/duration": "the type duration is not supported",
		"pyarrow/float16":  "the type float16 is not supported",
		"pyarrow/binary":   "the value is binary",
		"polars/int128":    "the type int128 is not supported",
	} {
		_, err := load(column)
		assert.ErrorContains(t, err, want, column)
	}
}

func TestColumnOfSplitsIsObeyedOrRefused(t *testing.T) {
	for _, tt := range []struct {
		column, values string
		want           string // want lists the training rows, or is a part of the error.
	}{
		{"split", "train,train,val,test", "0=a 1=a"},
		{" SPLIT", "Train,train ,dev,TEST", "0=a 1=a"},
		{"set", "train,test,train,test", "0=a 2=a"},
		{"set", "train,bus,car,bus", "0=a 1=a 2=a 3=a"},
		{"split", "train,,val,test", `rows.csv:3: column "split" is the string ""`},
		{"split", "train,train,holdout,holdout", `rows.csv:4: column "split" is the string "holdout"`},
		{"split", ",,test,test", `rows.csv:2: column "split" is the string ""`},
		{"split", "val,val,test,test", "marks rows as val or test, but none as train"},
	} {
		data := "text,label," + tt.column + "\n"
		for i, value := range strings.Split(tt.values, ",") {
			data += fmt.Sprintf("%d,a,%s\n", i, value)
		}
		fsys := fstest.MapFS{"rows.csv": {Data: []byte(data + ",,\n")}}

		task, err := inferTextAndLabel(fsys, Inference{File: "rows.csv"})
		if err == nil {
			_, err = LoadTraining(fsys, task, "")
		}
		if err != nil {
			assert.ErrorContains(t, err, tt.want, tt.values)
			continue
		}
		assert.Equal(t, tt.want, strings.Join(pairsOf(t, fsys, task, splitTrain), " "), tt.values)
	}
}

func TestTaskConfigMustNameItsColumnOfSplits(t *testing.T) {
	fsys := fstest.MapFS{"train.csv": {Data: []byte("text,label,split\na,b,train\nc,d,val\n")}}
	const config = "name = 'x'\nsource = '{text}'\nanswer = 'label'\n"
	_, err := LoadTraining(fsys, newTask(t, config), DPT)
	require.ErrorContains(t, err, `set split_column = "split" and name this file for each split in files`)

	task := newTask(t, config+"split_column = 'split'\nfiles = {train = 'train.csv', val = 'train.csv'}")
	assert.Equal(t, []string{"a=b"}, pairsOf(t, fsys, task, splitTrain))
	assert.Equal(t, []string{"c=d"}, pairsOf(t, fsys, task, splitVal))
}

// classFile returns a Parquet file as the datasets library writes a ClassLabel. Its texts are row numbers.
func classFile(t testing.TB, names []string, labels ...int64) *fstest.MapFile {
	t.Helper()
	type row struct {
		Text  string `parquet:"text"`
		Label int64  `parquet:"label"`
	}
	var table []row
	for i, label := range labels {
		table = append(table, row{fmt.Sprint(i), label})
	}
	features := fmt.Sprintf(`{"info":{"features":{"label":{"names":%s,"_type":"ClassLabel"}}}}`,
		must(json.Marshal(names)))
	var b bytes.Buffer
	require.NoError(t, parquet.Write(&b, table, parquet.KeyValueMetadata("huggingface", features)))
	return &fstest.MapFile{Data: b.Bytes()}
}

func TestEachFileNamesItsOwnClassNumbers(t *testing.T) {
	fsys := fstest.MapFS{
		"train.parquet":      classFile(t, []string{"cold", "hot"}, 0, 1, 1),
		"validation.parquet": classFile(t, []string{"hot", "cold"}, 0, 1),
	}
	inferred, err := inferTextAndLabel(fsys, Inference{Classify: true})
	require.NoError(t, err)
	configured := newTask(t, "name = 'x'\nsource = '{text}'\nanswer = 'label'\nlabels = ['hot', 'cold']")

	for _, task := range []Task{inferred, configured} {
		assert.Equal(t, []string{"0=cold", "1=hot", "2=hot"}, pairsOf(t, fsys, task, splitTrain))
		assert.Equal(t, []string{"0=hot", "1=cold"}, pairsOf(t, fsys, task, splitVal))
	}

	_, err = inferTextAndLabel(fsys, Inference{Classify: true, LabelNames: []string{"hot", "cold"}})
	assert.ErrorContains(t, err, `has the name "hot" for class 1`)
}

func TestLabelNamesFollowTheNumbersOrder(t *testing.T) {
	fsys := fstest.MapFS{"train.csv": {Data: []byte("text,label\na,10\nb,2\nc,5\nd,2\n")}}
	unnamed, err := inferTextAndLabel(fsys, Inference{Classify: true})
	require.NoError(t, err)
	assert.True(t, unnamed.WritesNumbers(DPT))

	names := []string{"low", "fair", "high"}
	named, err := inferTextAndLabel(fsys, Inference{Classify: true, HasVal: true, LabelNames: names})
	require.NoError(t, err)
	assert.Equal(t, []string{"a=high", "b=low", "c=fair", "d=low"}, pairsOf(t, fsys, named, splitTrain))
	assert.False(t, named.WritesNumbers(DPT))

	_, err = inferTextAndLabel(fsys, Inference{Classify: true, LabelNames: names[1:]})
	assert.ErrorContains(t, err, "has 3 distinct numbers")
}

func TestRowOfDelimitersIsRefused(t *testing.T) {
	data := "text,label\na,b\nc,d" + strings.Repeat(",", 1<<20) + "\n"
	_, err := inferTextAndLabel(fstest.MapFS{"train.csv": {Data: []byte(data)}}, Inference{})
	assert.ErrorContains(t, err, "train.csv:3: the row has more than 1048576 columns")
}

// countingFS counts the bytes that are read from its regular files.
type countingFS struct {
	fs.FS
	read *int
}

type countingFile struct {
	fs.File
	read *int
}

func (c countingFS) Open(name string) (fs.File, error) {
	file, err := c.FS.Open(name)
	if err != nil || !IsDataFile(name) {
		return file, err
	}
	return countingFile{file, c.read}, nil
}

func (f countingFile) Read(p []byte) (int, error) {
	n, err := f.File.Read(p)
	*f.read += n
	return n, err
}

func TestInferenceAndBothSplitsShareOnePass(t *testing.T) {
	data := []byte("text,label,notes\n")
	for i := range 2000 {
		data = fmt.Appendf(data, "row %d,class %d,%s\n", i, i%2, strings.Repeat("x", 1000))
	}
	read := 0
	fsys := namedFS{FS: countingFS{fstest.MapFS{"train.csv": {Data: data}}, &read}, dir: "data"}

	d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: "{text}", Answer: "label"}, Inference{Classify: true})
	require.NoError(t, err)
	task := must(NewTask(d))
	train, val := must(Load(fsys, task, splitTrain, "")), must(Load(fsys, task, splitVal, ""))
	assert.Len(t, val.Eval, 2000-len(train.Train))
	const firstRows = 256 << 10 // They are searched for a column of splits.
	assert.InDelta(t, len(data), read, firstRows)
}

func TestMisreadingNamesWhatEarlierReleasesGotWrong(t *testing.T) {
	const longEndings = "it misread the line breaks of train.csv, which are written as CR CR LF"
	types := testutil.ReadFile(t, "testdata/types_pyarrow.parquet")
	for _, tt := range []struct{ file, data, source, want string }{
		{"train.csv", "text,answer\na,b\n", "{text}", ""},
		{"train.csv", "text,answer\na,b\n,\n", "{text}", "it took the empty rows of train.csv for examples"},
		{"train.csv", "text|answer\n---|---\na|b\n", "{text}",
			"it took the line of dashes below the header of train.csv for an example"},
		{"train.csv", "text,answer,notes\r\r\n\"a\r\nb\",c,\"d\r\r\ne\"\r\r\n", "{text}", ""},
		{"train.csv", "text,answer\r\r\n\"a\r\r\nb\",c\r\r\n", "{text}", longEndings},
		{"train.csv", "text,answer\r\r\n\"a\rb\",c\r\r\n", "{text}", longEndings},
		{"train.csv", "answer,text\r\nc,a\r\r\n", "{text}", longEndings},
		{"train.csv", "text,answer,SPLIT\na,b,train\nc,d,test\n", "{text}",
			`it trained on the rows of train.csv that column "SPLIT" holds out`},
		{"train.parquet", string(types), "{category}", ""},
		{"train.parquet", string(types), "{date}", `it read the dates in column "date" of train.parquet as numbers`},
		{"train.parquet", string(types), "{price}",
			`it dropped digits of the decimals in column "price" of train.parquet`},
	} {
		task := must(NewTask(TaskConfig{Name: "x", Source: tt.source, Answer: "answer"}))
		got, err := Misreading(fstest.MapFS{tt.file: {Data: []byte(tt.data)}}, task, splitTrain)
		require.NoError(t, err)
		assert.Equal(t, tt.want, got)
	}
}

func TestLongEndingAfterALabelWasNeverMisread(t *testing.T) {
	fsys := fstest.MapFS{"train.csv": {Data: []byte("text,label\r\na,yes\r\nb,no\r\r\n")}}
	d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: "{text}", Answer: "label"}, Inference{Classify: true})
	require.NoError(t, err)
	cause, err := Misreading(fsys, must(NewTask(d)), splitTrain)
	require.NoError(t, err)
	assert.Empty(t, cause)
}

func TestEveryFormatLimitsItsRows(t *testing.T) {
	const limit = 1000
	long := strings.Repeat("a", 2*limit)
	task := must(NewTask(TaskConfig{Name: "x", Source: "{text}", Answer: "label"}))
	for name, data := range encodeTable(t, []tableRow{{Text: &long, Label: "b"}}) {
		err := newSplitReader(task, splitTrain, DPT, nil).readFile(fstest.MapFS{name: {Data: data}}, name, limit)
		assert.ErrorAs(t, err, new(*LimitError), name)
	}
}

func TestDirectoryOfSaveToDiskIsNamed(t *testing.T) {
	fsys := fstest.MapFS{"dataset_dict.json": {}, "train/data-00000-of-00001.arrow": {}, "train/state.json": {}}
	_, err := inferTextAndLabel(fsys, Inference{})
	assert.ErrorContains(t, err, "has the Arrow format of save_to_disk")
}
