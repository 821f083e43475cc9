package dataset

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// Public data sets load as they are published, given only their column names.
func TestPublishedDataSets(t *testing.T) {
	for _, c := range []struct{ dir, text, answer, columns, want string }{
		{"banking77", "text", "category", "", "77 classes: 10003 3080"},
		{"poem-sentiment", "verse", "label", "id,verse,label", "4 classes: 892 105 104"},
		{"disfl-qa", "disfluent", "original", "", "0 classes: 7182 1000 3643"},
		{"goemotions", "text", "labels", "text,labels,id", "28 classes, multi-label: 43410 5426 5427"},
		{"nusax-indonesian", "text", "label", "", "3 classes: 500 100 400"},
	} {
		fsys := os.DirFS(testutil.DataPath(t, c.dir))
		d := TaskConfig{Name: "x", Source: "{" + c.text + "}", Answer: c.answer}
		if c.columns != "" {
			d.Columns = strings.Split(c.columns, ",")
		}

		d, err := InferConfig(fsys, d, Inference{Classify: c.dir != "disfl-qa"})
		require.NoError(t, err, c.dir)
		var sizes []int
		for _, split := range []string{"train", "val", "test"} {
			s, err := Load(fsys, must(NewTask(d)), split, "")
			require.NoError(t, err, c.dir)
			sizes = append(sizes, len(s.Eval))
			if split == "val" && d.Holdout {
				sizes = []int{sizes[0] + sizes[1]}
			}
		}

		got := fmt.Sprintf("%d classes", len(d.Labels))
		if d.MultiLabel {
			got += ", multi-label"
		}
		got += ": " + strings.Trim(fmt.Sprint(sizes), "[]")
		assert.Equal(t, c.want, got, c.dir)
	}
	for _, name := range Tasks() {
		for _, split := range []string{"train", "val"} {
			_, err := Load(os.DirFS(testutil.DataPath(t, "superglue")), lookup(t, name), split, "")
			assert.NoError(t, err)
		}
	}
}
