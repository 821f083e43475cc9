package dataset

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/parquet-go/parquet-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// phaseFiles returns the same rows in each format. Their column "phase" has the comma-separated values.
func phaseFiles(t *testing.T, phases string) fstest.MapFS {
	type row struct {
		T     string `parquet:"t"`
		L     string `parquet:"l"`
		Phase string `parquet:"phase"`
		Image []byte `parquet:"image"` // Reading this column would be an error.
	}
	var table []row
	csv, lines := []byte("t,l,phase\n"), []byte(nil)
	for i, phase := range strings.Split(phases, ",") {
		r := row{fmt.Sprint("row ", i), []string{"y", "n"}[i%2], phase, []byte{0xff}}
		table = append(table, r)
		csv = fmt.Appendf(csv, "%s,%s,%s\n", r.T, r.L, r.Phase)
		lines = fmt.Appendf(lines, `{"t": %q, "l": %q, "phase": %q}`+"\n", r.T, r.L, r.Phase)
	}

	var binary bytes.Buffer
	require.NoError(t, parquet.Write(&binary, table))
	return fstest.MapFS{"all.csv": {Data: csv}, "all.jsonl": {Data: lines}, "all.parquet": {Data: binary.Bytes()}}
}

func TestValuesMarkSplitsWhateverTheColumnIsCalled(t *testing.T) {
	for phases, want := range map[string]string{
		"train,train,test,test,test":       "2 rows",
		"Testing,dev,TRAIN,TRAIN":          "2 rows",
		"train,train,train":                "3 rows",
		"train,test,bus,car,ship":          "5 rows",
		"valid,invalid,valid":              "3 rows",
		"train,train,test,tset":            `column "phase" is the string "tset"`,
		",,,,train,train,test":             `column "phase" is the string ""`,
		"train,train,holdout,holdout":      `column "phase" is the string "holdout"`,
		"development,production,test,test": "4 rows",
		"Training,PublicTest,PrivateTest":  `column "phase" is the string "PublicTest"`,
		"train,test_a,test_b":              `column "phase" is the string "test_a"`,
		"Test 1,Test 2,Test 3":             "3 rows",
	} {
		fsys := phaseFiles(t, phases)
		for file := range fsys {
			d, err := infer(fsys, file, io.Discard)
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(must(LoadTraining(fsys, must(NewTask(d)), "")).Len(), " rows")
			}
			assert.Contains(t, got, want, "%s in %s", phases, file)
		}
	}
}

func TestHeldOutRowsAreRefusedWithoutTrainingRows(t *testing.T) {
	const refused = `column "phase" marks rows as val or test, but none as train`
	for phases, want := range map[string]string{
		"test,test,test":          refused,
		"dev,dev,test":            refused,
		",,test,test":             refused,
		"fit,fit,test,test":       refused,
		"trainval,Test,Test":      refused,
		"0,1,2,holdout,holdout":   refused,
		"control,test,test":       "3 rows",
		",,,test":                 "4 rows",
		",valid,valid":            "3 rows",
		"fit,unfit,learning,trap": "4 rows",

		strings.Repeat(",", 250) + "test,test":          refused,
		strings.Repeat("fit,", 250) + "test,test":       refused,
		strings.Repeat("fit,test,", 20) + "fit":         refused,
		strings.Repeat(",", 250) + "a late,remark,test": "253 rows",
	} {
		fsys := phaseFiles(t, phases)
		for file := range fsys {
			d, err := infer(fsys, file, io.Discard)
			require.NoError(t, err, "dpt eval infers its task from the rows that it scores")
			d.Holdout = false
			train, err := LoadTraining(fsys, must(NewTask(d)), "")
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(train.Len(), " rows")
			}
			assert.Contains(t, got, want, "%s in %s", phases, file)
		}
	}
}

// nestedPhaseFiles is like phaseFiles for the field "meta.origin.split".
func nestedPhaseFiles(t *testing.T, phases string) fstest.MapFS {
	type origin struct {
		Split string `parquet:"split"`
		Image []byte `parquet:"image"` // Reading this member would be an error.
	}
	type meta[T any] struct {
		Origin T `parquet:"origin"`
	}
	type row[T any] struct {
		T    string  `parquet:"t"`
		L    string  `parquet:"l"`
		Meta meta[T] `parquet:"meta"`
	}
	type texts = map[string]string
	var structs []row[origin]
	var withMaps []row[texts]
	var lines []byte
	for i, phase := range strings.Split(phases, ",") {
		text, label := fmt.Sprint("row ", i), []string{"y", "n"}[i%2]
		structs = append(structs, row[origin]{text, label, meta[origin]{origin{phase, []byte{0xff}}}})
		withMaps = append(withMaps, row[texts]{text, label, meta[texts]{texts{"split": phase}}})
		lines = fmt.Appendf(lines, `{"t": %q, "l": %q, "meta": {"origin": {"split": %q}}}`+"\n", text, label, phase)
	}

	var ofStructs, ofMaps bytes.Buffer
	require.NoError(t, parquet.Write(&ofStructs, structs))
	require.NoError(t, parquet.Write(&ofMaps, withMaps))
	return fstest.MapFS{
		"a.jsonl": {Data: lines}, "structs.parquet": {Data: ofStructs.Bytes()}, "maps.parquet": {Data: ofMaps.Bytes()},
	}
}

func TestANestedFieldMarksSplits(t *testing.T) {
	for phases, want := range map[string]string{
		"train,train,test,test,test": "2 rows, and 3 to test",
		"train,,extra":               "3 rows",
		"rest,rest,test":             `column "meta.origin.split" is the string "rest"`,
		"train,train,test,tset":      `column "meta.origin.split" is the string "tset"`,
		"test,test,test":             "but none as train",

		strings.Repeat("train,", 250) + "test": "250 rows, and 1 to test",
		strings.Repeat(",", 250) + "test,test": `column "meta.origin.split" is the string ""`,
	} {
		fsys := nestedPhaseFiles(t, phases)
		describe := func(file string) string {
			d, err := infer(fsys, file, io.Discard)
			if err != nil {
				return err.Error()
			}
			d.Holdout = false
			train, err := LoadTraining(fsys, must(NewTask(d)), "")
			if err != nil {
				return err.Error()
			} else if d.SplitColumn == "" {
				return fmt.Sprint(train.Len(), " rows")
			}
			test := must(Load(fsys, train.Task, "test", ""))
			return fmt.Sprint(train.Len(), " rows, and ", len(test.Eval), " to test")
		}
		for file := range fsys {
			assert.Contains(t, describe(file), want, "%s in %s", phases, file)
		}
	}
}

func TestUnusedColumnsCauseNoError(t *testing.T) {
	data := "t,l,note,x,x,\n" + strings.Repeat("a,y,,,,\nb,n,,,,\n", 110) + "c,y,caf\xe9,,,\n"
	fsys := fstest.MapFS{"all.csv": {Data: []byte(data)}}
	d := must(infer(fsys, "all.csv", io.Discard))
	d.Holdout = false
	assert.Equal(t, 221, must(LoadTraining(fsys, must(NewTask(d)), "")).Len())
}

func TestAClassMayBeCalledTest(t *testing.T) {
	fsys := fstest.MapFS{"all.csv": {Data: []byte("t,l\na,test\nb,train\nc,test\nd,train\n")}}
	d := must(infer(fsys, "all.csv", io.Discard))
	d.Holdout = false
	assert.Equal(t, 4, must(LoadTraining(fsys, must(NewTask(d)), "")).Len())
}

func TestTaskConfigDoesNotTrainOnMarkedRows(t *testing.T) {
	task := newTask(t, "name = 't'\nsource = '{t}'\nanswer = 'l'\nfiles = {train = 'all.csv'}")
	_, err := LoadTraining(phaseFiles(t, "train,test"), task, "")
	assert.ErrorContains(t, err, `set split_column = "phase"`)
}

func TestLabelNamesExplainARareMinusOne(t *testing.T) {
	fsys := fstest.MapFS{"train.csv": {Data: []byte("t,l\nodd,-1\n" + strings.Repeat("a,1\nb,2\nc,3\n", 9))}}
	for _, names := range [][]string{{"one", "two", "three"}, {"bad", "one", "two", "three"}} {
		d, err := InferConfig(fsys, TaskConfig{Name: Custom, Source: "{t}", Answer: "l"},
			Inference{Classify: true, HasVal: true, LabelNames: names})
		require.NoError(t, err)
		train := must(LoadTraining(fsys, must(NewTask(d)), ""))
		assert.Equal(t, names, train.Task.LabelNames())
		assert.Equal(t, 4-len(names), train.Skipped.Unlabeled)
	}
}

func TestRunThatTrainedOnMarkedRowsIsTold(t *testing.T) {
	task := newTask(t, "name = 't'\nsource = '{t}'\nanswer = 'l'\nfiles = {train = 'all.csv'}")
	assert.Equal(t, `it trained on the rows of all.csv that column "phase" holds out`,
		must(IgnoredSplits(phaseFiles(t, "train,test"), task, "train")))
	assert.Empty(t, must(IgnoredSplits(phaseFiles(t, "train,bus"), task, "train")))
}
