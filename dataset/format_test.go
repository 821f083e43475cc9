package dataset

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/klauspost/compress/zstd"
	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

const reviews = `
name = "reviews"
source = "{text} | {price} | {new}"
answer = "stars"
labels = ["bad", "fair", "good"]
`

type review struct {
	Text  string   `parquet:"text,dict"`
	Price float64  `parquet:"price"`
	New   *bool    `parquet:"new,optional"`
	Stars int32    `parquet:"stars"`
	Tags  []string `parquet:"tags,list"`
}

var yes, no = true, false

var reviewRows = []review{
	{"Fine, \"really\"\nfine", 1, &yes, 2, []string{"a", "b"}},
	{"Größe passt nicht <b>", 2.5, &no, 0, nil},
	{" so-so ", 1e-7, &yes, 1, []string{}},
}

func parquetBytes(t testing.TB) []byte {
	t.Helper()
	var b bytes.Buffer
	w := parquet.NewGenericWriter[review](&b, parquet.Compression(&parquet.Snappy))
	_, err := w.Write(reviewRows)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return b.Bytes()
}

// reviewsJSONL are reviewRows as pandas writes them to JSON lines, reviewsCSV to CSV.
const (
	reviewsJSONL = `{"text":"Fine, \"really\"\nfine","price":1.0,"new":true,"stars":2,"tags":["a","b"]}
{"text":"Gr\u00f6\u00dfe passt nicht <b>","price":2.5,"new":false,"stars":0,"tags":null}
{"text":" so-so ","price":1e-07,"new":true,"stars":1,"tags":[]}
`
	reviewsCSV = `text,price,new,stars,tags
"Fine, ""really""
fine",1.0,True,good,"['a', 'b']"
Größe passt nicht <b>,2.5,False,bad,
 so-so ,1e-07,True,fair,[]
`
)

func gzipped(t testing.TB, data []byte) []byte {
	t.Helper()
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, err := w.Write(data)
	require.NoError(t, err)
	require.NoError(t, w.Close())
	return b.Bytes()
}

func zstdPacked(t testing.TB, data []byte) []byte {
	t.Helper()
	w, err := zstd.NewWriter(nil)
	require.NoError(t, err)
	return w.EncodeAll(data, nil)
}

func zipped(t testing.TB, files map[string]string) []byte {
	t.Helper()
	var b bytes.Buffer
	w := zip.NewWriter(&b)
	for name, content := range files {
		f, err := w.Create(name)
		require.NoError(t, err)
		_, err = io.WriteString(f, content)
		require.NoError(t, err)
	}
	require.NoError(t, w.Close())
	return b.Bytes()
}

// TestFormats: the same rows are the same examples in every format and layout.
func TestFormats(t *testing.T) {
	task := newTask(t, reviews)
	elsewhere := newTask(t, reviews+`files = {train = "2024/all.csv"}`)
	want, err := Load(fstest.MapFS{"train.jsonl": {Data: []byte(reviewsJSONL)}}, task, "train", "")
	require.NoError(t, err)
	e := want.Train[2]
	assert.Equal(t, " so-so  | 1e-07 | True", e.Source)
	assert.Equal(t, "fair", e.Target)

	columns := parquetBytes(t)
	first, rest, _ := strings.Cut(reviewsJSONL, "\n")
	tabs := "text\tprice\tnew\tstars\n" +
		"\"Fine, \"\"really\"\"\nfine\"\t1.0\tTrue\t2\n" +
		"Größe passt nicht <b>\t2.5\tFalse\t0\n so-so \t1e-07\tTrue\t1\n"

	for name, files := range map[string]map[string][]byte{
		"CSV":               {"train.csv": []byte(reviewsCSV)},
		"CSV with a mark":   {"Train.CSV": []byte("\ufeff" + strings.ReplaceAll(reviewsCSV, "\n", "\r\n"))},
		"TSV":               {"train.tsv": []byte(tabs)},
		"Parquet":           {"train.parquet": columns},
		"gzip":              {"train.csv.gz": gzipped(t, []byte(reviewsCSV))},
		"zstd":              {"train.jsonl.zst": zstdPacked(t, []byte(reviewsJSONL))},
		"packed Parquet":    {"train.parquet.gz": gzipped(t, columns)},
		"a directory":       {"Reviews/train.parquet": columns, "train.csv": nil},
		"parts":             {"train-00000-of-00002.json": []byte(first), "train-00001-of-00002.json": []byte(rest)},
		"a hub's data set":  {"README.md": nil, "data/train-00000-of-00001.parquet": columns},
		"a zip file":        {"reviews.zip": zipped(t, map[string]string{"reviews/train.csv": reviewsCSV})},
		"a flat zip file":   {"Reviews.zip": zipped(t, map[string]string{"train.csv": reviewsCSV})},
		"Parquet in a zip":  {"reviews.zip": zipped(t, map[string]string{"train.parquet": string(columns)})},
		"a file of its own": {"2024/all.csv": []byte(reviewsCSV), "train.csv": nil},
	} {
		fsys := fstest.MapFS{}
		for name, data := range files {
			fsys[name] = &fstest.MapFile{Data: data}
		}

		task := task
		if name == "a file of its own" {
			task = elsewhere
		}
		got, err := Load(fsys, task, "train", "")
		if !assert.NoError(t, err, name) {
			continue
		}

		if name == "CSV with a mark" { // Its text uses a different line ending.
			got.Train[0].Source = strings.ReplaceAll(got.Train[0].Source, "\r\n", "\n")
			for i := range got.Train { // The locations differ in the file name and the line.
				got.Train[i].Location = want.Train[i].Location
			}
			assert.Equalf(t, fmt.Sprint(want.Train), fmt.Sprint(got.Train),
				"%s: examples are %+v, want %+v", name, got.Train, want.Train)
		} else if got.Digest != want.Digest {
			assert.Fail(t, fmt.Sprintf("%s: examples are %+v, want %+v", name, got.Train, want.Train))
		}
	}
}

// An unreadable file is reported by name.
func TestUnreadableFiles(t *testing.T) {
	task := newTask(t, reviews)
	columns := parquetBytes(t)
	for name, c := range map[string]struct {
		files map[string]string
		want  string
	}{
		"two files": {
			map[string]string{"val.csv": "", "validation.csv": ""},
			"could be val.csv, or validation.csv",
		},
		"another format": {
			map[string]string{"val.xlsx": ""},
			"val.xlsx: unknown format, want .jsonl, .csv",
		},
		"a part is away": {
			map[string]string{"val-00000-of-00002.csv": ""},
			"val-00000-of-00002.csv: found 1 of 2 parts",
		},
		"no zip file": {
			map[string]string{"reviews.zip": "x"},
			"reviews.zip: invalid zip file",
		},
		"a name of two lines": {
			map[string]string{"reviews.zip": string(zipped(t, map[string]string{"val\n.csv": ""}))},
			`reviews.zip: invalid zip file: file name "val\n.csv"`,
		},
		"no gzip": {
			map[string]string{"val.csv.gz": reviewsCSV},
			"val.csv.gz: decompress",
		},
		"cut gzip": {
			map[string]string{"val.csv.gz": string(gzipped(t, []byte(reviewsCSV))[:60])},
			"val.csv.gz",
		},
		"no zstd": {
			map[string]string{"val.csv.zst": "xxxxxxxx"},
			"val.csv.zst: ",
		},
		"no Parquet": {
			map[string]string{"val.parquet": "PAR1"},
			"val.parquet: invalid Parquet file",
		},
		"cut Parquet": {
			map[string]string{"val.parquet": string(columns[:len(columns)/2])},
			"val.parquet: invalid Parquet file",
		},
		"a short row": {
			map[string]string{"val.csv": "text,price,new,stars\na,b,c,good\na,b,c\n"},
			"val.csv:3: the line has 3 fields, but the table has 4 columns",
		},
		"an open quote": {
			map[string]string{"val.csv": "text,price,new,stars\n\"a,b,c,good\n"},
			"val.csv:2: invalid quoting",
		},
		"two equal names": {
			map[string]string{"val.csv": "text,text\na,b\n"},
			`val.csv: duplicate column name "text"`,
		},
		"not UTF-8": {
			map[string]string{"val.csv": "text,price,new,stars\n\xff,b,c,good\n"},
			`val.csv:2: field "text" is not valid UTF-8`,
		},
		"no such label": {
			map[string]string{"val.csv": "text,price,new,stars\na,b,c,best\n"},
			`val.csv:2: field "stars" is the string "best"`,
		},
		"no such field": {
			map[string]string{"val.csv": "review,price\na,b\n"},
			`val.csv:2: field "text" is missing, want a string or a number; ` +
				`the row has "price", "review"`,
		},
		"names alone": {
			map[string]string{"val.csv": "text,price\n"},
			"val.csv has no examples",
		},
		"an empty file": {
			map[string]string{"val.csv": ""},
			"val.csv has no examples",
		},
		"no label in val": {
			map[string]string{"val.csv": "text,price,new,stars\na,b,c,-1\n"},
			`which means unlabeled`,
		},
		"a row of Parquet": {
			map[string]string{"rte/val.parquet": string(columns)},
			`rte/val.parquet: row 1: field "premise" is missing`,
		},
	} {
		fsys := fstest.MapFS{}
		for name, data := range c.files {
			fsys[name] = &fstest.MapFile{Data: []byte(data)}
		}
		task := task
		if name == "a row of Parquet" {
			task = lookup(t, "rte")
		}
		_, err := Load(fsys, task, "val", "")
		require.ErrorContains(t, err, c.want, name)
		assert.NotContains(t, err.Error(), "\n", name)

		found, err := HasSplit(fsys, task, "val")
		if !found {
			assert.Errorf(t, err, "%s: the split counts as missing", name)
		}
	}
}

func TestZipAsDataDirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "combined.zip")
	require.NoError(t, os.WriteFile(path, zipped(t, map[string]string{"RTE/train.jsonl": lineOf["rte"]}), 0o600))
	fsys, err := OpenDir(path)
	require.NoError(t, err)
	_, err = Load(fsys, lookup(t, "rte"), "train", "")
	assert.NoError(t, err)

	_, err = Load(fsys, lookup(t, "rte"), "val", "")
	require.ErrorIs(t, err, fs.ErrNotExist)
	assert.ErrorContains(t, err, filepath.Join(path, "RTE", "val.jsonl"))
}

// fuzzFile checks that a reader terminates and returns single-line errors.
func fuzzFile(f *testing.F, name string, seeds ...[]byte) {
	task := newTask(f, reviews)
	for _, s := range seeds {
		f.Add(s)
		f.Add(s[:len(s)/2])
	}

	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := Load(fstest.MapFS{name: {Data: data}}, task, "test", "")
		if err != nil {
			assert.Falsef(t, strings.ContainsAny(err.Error(), "\r\n"), "error is not one line: %q", err)

			return
		}
		assert.NoError(t, checkInvariants(s))
	})
}

func FuzzReadCSV(f *testing.F)     { fuzzFile(f, "test.csv", []byte(reviewsCSV)) }
func FuzzReadParquet(f *testing.F) { fuzzFile(f, "test.parquet", parquetBytes(f)) }
func FuzzReadGzip(f *testing.F)    { fuzzFile(f, "test.csv.gz", gzipped(f, []byte(reviewsCSV))) }
func FuzzReadZstd(f *testing.F)    { fuzzFile(f, "test.jsonl.zst", zstdPacked(f, []byte(reviewsJSONL))) }
func FuzzReadZip(f *testing.F) {
	fuzzFile(f, "reviews.zip", zipped(f, map[string]string{"reviews/test.csv": reviewsCSV}))
}

// Only the columns that the task uses are decoded; see testdata/make_columns_parquet.py.
func TestParquetColumns(t *testing.T) {
	fsys := fstest.MapFS{"train.parquet": {Data: testutil.ReadFile(t, "testdata/columns.parquet")}}
	for source, want := range map[string]string{
		"{t}": "a=x, y;b=;", "{meta.stars} {meta.tags}": "4.5 p, q=x, y;3.0 r=;",
	} {
		d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: source, Answer: "l"}, Inference{Classify: true})
		require.NoError(t, err)
		got := ""
		split := must(Load(fsys, must(NewTask(d)), "train", ""))
		for _, e := range split.Train {
			got += e.Source + "=" + e.Target + ";"
		}
		assert.Equal(t, want, got, source)
	}
}

func TestParquetFloatsKeepTheirShortestText(t *testing.T) {
	type row struct {
		Score  float32   `parquet:"score"`
		Scores []float32 `parquet:"scores,list"`
		Double float64   `parquet:"double"`
	}
	var data bytes.Buffer
	require.NoError(t, parquet.Write(&data, []row{{3.8, []float32{0.2, 5, 1e-5}, 3.799999952316284}}))

	task := must(NewTask(TaskConfig{Name: "x", Source: "{scores}; {double}", Answer: "score"}))
	split := must(Load(fstest.MapFS{"train.parquet": {Data: data.Bytes()}}, task, "train", ""))
	assert.Equal(t, "0.2, 5.0, 1e-05; 3.799999952316284", split.Train[0].Source)
	assert.Equal(t, "3.8", split.Train[0].Target)
}

func TestMatchedSplits(t *testing.T) {
	task := must(NewTask(TaskConfig{Name: "mnli", Source: "{x}", Answer: "y"}))
	for _, c := range []struct{ split, want, others string }{
		{"val", "validation_matched-00000-of-00001.csv", "validation_mismatched-00000-of-00001.csv"},
		{"val", "dev_matched.csv", "dev_mismatched.csv"},
		{"test", "test_matched.csv", "test_mismatched.csv dev_matched.csv"},
		{"val", "dev.csv", "dev_matched.csv val_matched.jsonl"},
	} {
		fsys := fstest.MapFS{}
		for _, name := range strings.Fields("train.csv " + c.want + " " + c.others) {
			fsys[name] = &fstest.MapFile{Data: []byte("x,y\n" + name + ",b\n")}
		}
		split, err := Load(fsys, task, c.split, "")
		require.NoError(t, err, c.want)
		assert.Equal(t, c.want, split.Eval[0].Source)
	}
}
