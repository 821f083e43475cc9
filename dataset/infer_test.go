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
