package outputs

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestStepsReadsPartsOfMetrics(t *testing.T) {
	dir := t.TempDir()
	if list, err := Steps(dir, 0, 10, 5); err != nil || list != nil {
		t.Fatalf("without a file %v, %v, want nothing", list, err)
	}
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if list, err := Steps(file, 0, 10, 5); err != nil || list != nil {
		t.Fatalf("a file instead of the directory: got %v, %v, want no result", list, err)
	}
	var text strings.Builder
	var all []int64
	for step := int64(1); step <= 5000; step++ {
		if step%97 == 0 {
			continue // A replica that was offline is missing lines.
		}
		l := StepLine{Step: step, Loss: 1 / float64(step)}
		if step%50 == 0 {
			l.Examples = []string{strings.Repeat("x", 3000)}
		}
		line, err := json.Marshal(l)
		if err != nil {
			t.Fatal(err)
		}
		text.Write(append(line, '\n'))
		all = append(all, step)
	}
	text.WriteString(`{"step":5001,"lo`) // half written
	if err := os.WriteFile(filepath.Join(dir, "metrics.jsonl"), []byte(text.String()), 0o600); err != nil {
		t.Fatal(err)
	}
	between := func(after, through int64) (list []int64) {
		for _, step := range all {
			if step > after && step <= through {
				list = append(list, step)
			}
		}
		return list
	}
	for _, c := range []struct {
		after, through int64
		limit          int
	}{
		{0, 5000, 5000}, {0, 9000, 5001}, {4990, 5000, 1000}, {4999, 9000, 10}, {5000, 9000, 10}, {0, 1, 10},
		{96, 97, 10}, {96, 98, 10}, {100, 110, 10}, {2000, 1000, 10}, {49, 50, 2},
		{0, 5000, 100}, {0, 9000, 2}, {1000, 4000, 64}, {0, 5000, 1},
	} {
		list, err := Steps(dir, c.after, c.through, c.limit)
		if err != nil {
			t.Fatalf("%+v: %v", c, err)
		}
		got := make([]int64, len(list))
		for i, l := range list {
			got[i] = l.Step
			if l.Loss != 1/float64(l.Step) {
				t.Errorf("%+v: loss %v of step %d, want %v", c, l.Loss, l.Step, 1/float64(l.Step))
			}
		}
		want := between(c.after, c.through)
		if len(want) <= c.limit {
			if !slices.Equal(got, want) {
				t.Errorf("%+v: steps %v, want %v", c, got, want)
			}
			continue
		}
		if len(got) > max(2, c.limit) || len(got) < c.limit*3/4 ||
			got[0] != want[0] || got[len(got)-1] != want[len(want)-1] ||
			!slices.IsSorted(got) || len(slices.Compact(slices.Clone(got))) != len(got) {
			t.Errorf("%+v: %d steps from %d to %d, want about %d from %d to %d that grow",
				c, len(got), got[0], got[len(got)-1], c.limit, want[0], want[len(want)-1])
		}
	}
}

// longHistory generates a metrics.jsonl file with lines of equal length, and counts the bytes read.
type longHistory struct{ read int }

const longLine = 256

func (h *longHistory) ReadAt(p []byte, at int64) (n int, _ error) {
	for n < len(p) {
		offset := at + int64(n)
		line := fmt.Sprintf("%-*s\n", longLine-1, fmt.Sprintf(`{"step":%d}`, offset/longLine+1))
		n += copy(p[n:], line[offset%longLine:])
	}
	h.read += n
	return n, nil
}

func TestLongRunIsSampled(t *testing.T) {
	const steps = 860_000
	var f longHistory
	list, err := (&history{f: &f, size: steps * longLine}).read(0, steps, 1000)
	if err != nil || len(list) != 1000 || list[999].Step != steps || f.read > steps*longLine/100 {
		t.Errorf("got %d lines from %d bytes (%v), want 1000 from a hundredth of the file", len(list), f.read, err)
	}
}
