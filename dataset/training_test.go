package dataset

import (
	"fmt"
	"io"
	"io/fs"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
	"time"
)

// TestTraining checks that the training examples and digest match the split for any number of
// blocks.
func TestTraining(t *testing.T) {
	fsys, err := OpenDir("")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range Tasks() {
		for _, tmpl := range []Template{DPT, T5} {
			want := loadEmbedded(t, name, "train", tmpl)
			got, err := LoadTraining(fsys, lookup(t, name), tmpl)
			if err != nil {
				t.Fatal(err)
			}
			if got.Len() != len(want.Train) || got.Digest != want.Digest || got.Len() <= perBlock {
				t.Fatalf("%s %s: %d examples, want %d with the digest of the split",
					name, tmpl, got.Len(), len(want.Train))
			}
			for i, e := range want.Train {
				if !reflect.DeepEqual(got.At(i), e) {
					t.Errorf("%s %s: example %d is %+v, want %+v", name, tmpl, i, got.At(i), e)
				}
			}
		}
	}
	task := lookup(t, "wsc")
	untrue := strings.Replace(lineOf["wsc"], "true", "false", 1)
	for text, want := range map[string]string{"\n": "has no examples", untrue: "has nothing to train on"} {
		_, err := LoadTraining(fstest.MapFS{"WSC/train.jsonl": {Data: []byte(text)}}, task, DPT)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("error is %v, want one with %q", err, want)
		}
	}
}

// recordFS generates a split of ReCoRD's size: 65,709 passages of about 1,300 characters and
// 100,730 queries.
type recordFS struct{ fstest.MapFS }

const recordPassages = 65709

// Open implements fs.FS.
func (f recordFS) Open(name string) (fs.File, error) {
	file, err := f.MapFS.Open(name)
	if err != nil || name != "ReCoRD/train.jsonl" {
		return file, err
	}
	r, w := io.Pipe()
	go func() {
		// Sample from 4,096 words, favoring short ones.
		seed := uint32(1)
		number := func() int { seed = seed*1664525 + 1013904223; return int(seed >> 20) }
		word := func() int { return number() * number() >> 12 }
		for i := range recordPassages {
			var text strings.Builder
			text.WriteString("Ann Bob Cid")
			for text.Len() < 1300 {
				fmt.Fprintf(&text, " %xth", word())
			}
			var queries []string
			for q := range 1 + (i*7/13)%2 {
				answers := `{"start": 0, "end": 2, "text": "Ann"}`
				if (i+q)%5 < 2 {
					answers += `, {"start": 4, "end": 6, "text": "Bob"}`
				}
				queries = append(queries, fmt.Sprintf(`{"idx": %d, "query": "Who is %x of @placeholder in %x and %x", `+
					`"answers": [%s]}`, q, word(), word(), word(), answers))
			}
			if _, err := fmt.Fprintf(w, `{"idx": %d, "passage": {"text": %q, "entities": [{"start": 0, "end": 2}, `+
				`{"start": 4, "end": 6}, {"start": 8, "end": 10}]}, "qas": [%s]}`+"\n",
				i, text.String(), strings.Join(queries, ", ")); err != nil {
				return
			}
		}
		w.Close()
	}()
	return pipeFile{file, r}, nil
}

type pipeFile struct {
	fs.File
	r io.Reader
}

func (f pipeFile) Read(p []byte) (int, error) { return f.r.Read(p) }

// BenchmarkTraining reads a training split as large as ReCoRD's and reports the memory that it
// keeps, and the time to get a batch.
func BenchmarkTraining(b *testing.B) {
	task, err := Lookup("record")
	if err != nil {
		b.Fatal(err)
	}
	for b.Loop() {
		train, err := LoadTraining(recordFS{fstest.MapFS{"ReCoRD/train.jsonl": {}}}, task, DPT)
		if err != nil {
			b.Fatal(err)
		}
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		start := time.Now()
		const reads = 1000
		for i := range reads {
			train.At(i * 7919 % train.Len())
		}
		b.ReportMetric(float64(train.Len()), "examples")
		b.ReportMetric(float64(m.HeapAlloc)/1e6, "MB-kept")
		b.ReportMetric(float64(m.Sys)/1e6, "MB-most")
		b.ReportMetric(float64(time.Since(start).Microseconds())/reads, "µs/example")
	}
}

func TestKShot(t *testing.T) {
	fsys, err := OpenDir("")
	if err != nil {
		t.Fatal(err)
	}
	s, err := LoadTraining(fsys, lookup(t, "record"), DPT)
	if err != nil {
		t.Fatal(err)
	}
	few, err := s.KShot(8, 1)
	if err != nil {
		t.Fatal(err)
	}
	if few.Len() != 8 || few.Task != s.Task {
		t.Errorf("8-shot split has %d training examples, want 8", few.Len())
	}
	ids := func(s *Training) (ids []string) {
		for i := range s.Len() {
			ids = append(ids, s.At(i).ID)
		}
		return ids
	}
	all := ids(s)
	var places []int
	for _, id := range ids(few) {
		places = append(places, slices.Index(all, id))
	}
	if !slices.IsSorted(places) || places[0] < 0 || len(slices.Compact(slices.Clone(places))) != 8 {
		t.Errorf("places are %v, want 8 different ones in the order of the file", places)
	}
	again, _ := s.KShot(8, 1)
	if !slices.Equal(ids(again), ids(few)) || again.Digest != few.Digest {
		t.Error("the same seed samples different examples")
	}
	other, _ := s.KShot(8, 2)
	if slices.Equal(ids(other), ids(few)) {
		t.Error("a different seed samples the same examples")
	}
	more, _ := s.KShot(16, 1)
	for _, id := range ids(few) {
		if !slices.Contains(ids(more), id) {
			t.Errorf("16-shot lacks %s of 8-shot", id)
		}
	}
	if !slices.Equal(ids(s), all) {
		t.Error("sampling modified the original split")
	}
	if fewer, err := more.KShot(3, 1); err != nil || !slices.Contains(ids(more), fewer.At(2).ID) {
		t.Errorf("3 of 16: error %v", err)
	}
	for _, k := range []int{0, -1, len(all) + 1} {
		if _, err := s.KShot(k, 1); err == nil {
			t.Errorf("sampled %d shots from %d examples, want an error", k, len(all))
		}
	}
}
