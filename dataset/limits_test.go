package dataset

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
)

func TestTaskConfigsAreBounded(t *testing.T) {
	labels := func(n, size int) (list []Label) {
		for i := range n {
			list = append(list, Label{Data: fmt.Sprintf("%0*d", size, i)})
		}
		return list
	}

	wide := ""
	for i := range maxPlaceholders + 1 {
		wide += fmt.Sprintf("{f%d}", i)
	}

	for _, c := range []struct {
		source string
		labels []Label
		want   string
	}{
		{"{a}", labels(maxLabels, 8), "<nil>"},
		{"{a}", labels(maxLabels+1, 8), "65537 labels"},
		{"{a}", labels(2, maxLabel+1), "longer than 512 bytes"},
		{"{a}", labels(4000, maxLabel), "targets are too long"},
		{strings.Repeat("{a}", maxRepeats+1), nil, "more than 8 times"},
		{"{a}" + strings.Repeat(" ", maxTemplate), nil, "want at most 16384"},
		{wide, nil, "more than 256 placeholders"},
	} {
		_, err := NewTask(TaskConfig{Name: "t", Source: c.source, Answer: "y", Labels: c.labels})
		assert.Containsf(t, fmt.Sprint(err), c.want, "got %v", err)
	}
}

func TestTargetsAreBounded(t *testing.T) {
	half := `"` + strings.Repeat("a", maxRowTargets/2) + `"`
	task := newTask(t, "name = 't'\nsource = '{q}'\nanswer = 'references'")
	for list, want := range map[string]string{
		half + "," + half:          "<nil>",
		half + "," + half + `,"b"`: `val.jsonl:1: field "references" has a target of 8.0 MiB, want at most 8 MiB`,
	} {
		fsys := fstest.MapFS{"val.jsonl": {Data: []byte(`{"q": "q", "references": [` + list + "]}")}}
		_, err := Load(fsys, task, "val", "")
		assert.Contains(t, fmt.Sprint(err), want)
	}
}
