package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"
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
		{"bom.json", "\ufeff[" + a + "," + b + "]", Dialect{Encoding: "latin1"}, "é"},
		{"bad.csv", "t,l\n\xe9,y\nb,n\n", Dialect{Encoding: "utf-8"}, `bad.csv:2: field "t" is not valid UTF-8`},
		{"utf8.csv", "t,l\né,y\nb,n\n", Dialect{Encoding: "latin1"}, "utf8.csv: the text is UTF-8"},
		{"unnamed.csv", "t,l,,\né,y,,\nb,n,,\n", Dialect{}, "é"},
		{"space.csv", "t,l\na,y\nb, n\n", Dialect{}, `space.csv:3: column "l" has the string " n"`},
		{"float.csv", "t,l\na,1\nb,1.0\n", Dialect{}, `float.csv:3: column "l" has the string "1.0"`},
		{"python.csv", "t,l\na,['y']\nb,['n']\n", Dialect{}, `python.csv:2: column "l" has the string "['y']"`},
		{"bare.csv", "a,y\nb,n\n", Dialect{}, `bare.csv:2: column "l" is missing`},
		{"\u023a", "", Dialect{}, "cannot open the train split"},
	} {
		fsys := fstest.MapFS{tt.file: {Data: []byte(tt.data)}}
		d, err := InferConfig(fsys, TaskConfig{Name: "x", Source: "{t}", Answer: "l", Dialect: tt.dialect},
			tt.file, true)
		if err != nil {
			if !strings.HasPrefix(err.Error(), tt.want) {
				t.Errorf("%s: got %v, want %s", tt.file, err, tt.want)
			}
			continue
		}
		if got := must(Load(fsys, must(NewTask(d)), "train", "")).Train; len(got) != 2 || got[0].Source != tt.want {
			t.Errorf("%s: got %v, want two examples, starting with %s", tt.file, got, tt.want)
		}
	}
}

func TestInferredLabelsRejectIndices(t *testing.T) {
	fsys := fstest.MapFS{
		"train.csv": {Data: []byte("t,l\na,spam\nb,wanted\n")},
		"test.csv":  {Data: []byte("t,l\na,1\n")},
	}
	task := must(NewTask(must(InferConfig(fsys, TaskConfig{Name: "x", Source: "{t}", Answer: "l"}, "", true))))
	if _, err := Load(fsys, task, "test", ""); err == nil || !strings.Contains(err.Error(), "want spam or wanted") {
		t.Errorf("got %v, want an error that lists the labels", err)
	}
}

func TestHoldoutIsStratifiedAndDisjoint(t *testing.T) {
	data := []byte("t,l\n")
	for i := range 301 {
		data = fmt.Appendf(data, "%d,%d\n", i, i/100)
	}
	fsys := fstest.MapFS{"train.csv": {Data: data}}
	task := must(NewTask(must(InferConfig(fsys, TaskConfig{Name: "x", Source: "{t}", Answer: "l"}, "", true))))
	train, val := must(Load(fsys, task, "train", "")), must(Load(fsys, task, "val", ""))
	seen, held := map[string]bool{}, [4]int{}
	for _, e := range train.Eval {
		seen[e.Source] = true
	}
	for _, e := range val.Eval {
		seen[e.Source] = true
		held[e.Label]++
	}
	if len(seen) != 301 || len(train.Eval)+len(val.Eval) != 301 {
		t.Errorf("got %d distinct rows in %d + %d, want 301", len(seen), len(train.Eval), len(val.Eval))
	}
	if min(held[0], held[1], held[2]) < 9 || len(val.Eval) > 30 || held[3] != 0 {
		t.Errorf("held out %v, want a tenth of each class", held)
	}
	if got := train.Sample(20).Eval; len(got) != 20 || got[19].Label == 0 {
		t.Errorf("got sample %v, want 20 rows from the whole file", got)
	}
}

func TestNewTableReader(t *testing.T) {
	task := must(NewTask(TaskConfig{Name: "x", Source: "{t}", Answer: "l", Dialect: Dialect{Delimiter: ";"}}))
	for _, tt := range []struct {
		comma      rune
		data, want string
	}{
		{',', "\ufeff\"i\",t\n1,a;b\n", "[[i t] [1 a;b]]"},
		{',', "i;t\n1;a,b\n", "[[i t] [1 a,b]]"},
		{'\t', "i\tt\n1\t\"a\n2\tb\n", `[[i t] [1 "a] [2 b]]`},
	} {
		got, err := must(task.Config().NewTableReader(strings.NewReader(tt.data), tt.comma)).ReadAll()
		if err != nil || fmt.Sprint(got) != tt.want {
			t.Errorf("%q: got %v, %v, want %s", tt.data, got, err, tt.want)
		}
	}
}
