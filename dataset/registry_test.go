package dataset

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// The paper's Table 1 has these columns in this order.
func TestHeadingsInPaperOrder(t *testing.T) {
	var headings, titles []string
	for _, name := range PaperOrder() {
		task := lookup(t, name)
		headings = append(headings, task.Heading())
		titles = append(titles, task.Title())
	}
	want := []string{
		"WSC Acc.", "WiC Acc.", "BoolQ Acc.", "CB Acc.", "COPA Acc.", "MultiRC F1", "ReCoRD F1", "RTE Acc.",
	}
	assert.Equal(t, want, headings)
	assert.Equal(t, []string{"WSC", "WiC", "BoolQ", "CB", "COPA", "MultiRC", "ReCoRD", "RTE"}, titles)

	task := (Task{})
	assert.Empty(t, task.Title())
	assert.Empty(t, task.Heading())
	assert.Nil(t, task.Metrics())
}

func TestTasksAreAlphabetical(t *testing.T) {
	want := []string{"boolq", "cb", "copa", "multirc", "record", "rte", "wic", "wsc"}
	assert.Equal(t, want, Tasks())
}
