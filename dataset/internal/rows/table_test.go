package rows

import (
	"strings"
	"testing"
)

// An unclosed quote must not buffer the whole file.
func TestUnclosedQuote(t *testing.T) {
	r, err := OpenTable(strings.NewReader("a\n\""+strings.Repeat("x\n", 1<<20)), ".csv", Options{MaxRow: 1000})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := r.Next(); err == nil || !strings.Contains(err.Error(), "longer than 1000 bytes") {
		t.Errorf("error is %v, want one about the length of the row", err)
	}
}
