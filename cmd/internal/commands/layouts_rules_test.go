package commands

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
)

// This file generates directories of data, and states which rows their splits may be. It shares no code
// with package dataset: names are related by a table, and marks are known instead of detected.

// A layoutFile has a group of rows for each mark. The mark of an unmarked file is "".
type layoutFile struct {
	stem   string
	marks  []string
	column string // Without a column, the marks are the tables of a JSON document.
}

// A layout is a directory. Its first file is the training file.
type layout []layoutFile

// A reading lists groups of rows, as in "shop.csv:test".
type reading []string

// relatives lists the files that are named like each training file, and those that only share a word.
var relatives = map[string]struct{ alike, similar string }{
	"train":          {alike: "val dev test"},
	"train_100":      {alike: "test_100"},
	"shop_train":     {alike: "shop_dev shop_test"},
	"shop":           {similar: "shop_dev shop_test"},
	"shop_train_aug": {similar: "shop_dev shop_test"},
}

// namedAfter gives the split in the name of each neighbor.
var namedAfter = map[string]string{
	"train": "train", "val": "val", "dev": "val", "shop_dev": "val",
	"test": "test", "shop_test": "test", "bank_test": "test", "test_100": "test",
}

func newLayout(random *rand.Rand) layout {
	stems := []string{"train", "train", "train_100", "shop_train", "shop", "shop_train_aug"}
	first := layoutFile{stem: stems[random.IntN(len(stems))], marks: []string{""}}
	if random.IntN(2) == 0 {
		first.marks = [][]string{{"train", "test"}, {"train", "val"}, {"train", "val", "test"}}[random.IntN(3)]
		first.column = []string{"split", "origin", ""}[random.IntN(3)]
	}

	l := layout{first}
	for _, stem := range strings.Fields("train val dev shop_dev test test shop_test bank_test test_100") {
		if random.IntN(10) >= 3 || l.has(stem) {
			continue
		}
		file := layoutFile{stem: stem, marks: []string{""}}
		if stem != "train" && first.column == "" && random.IntN(5) == 0 {
			file.marks, file.column = []string{"val", "test"}, "split"
		}
		l = append(l, file)
	}
	return l
}

func (l layout) has(stem string) bool {
	return slices.ContainsFunc(l, func(f layoutFile) bool { return f.stem == stem })
}

func (f layoutFile) isDocument() bool { return f.column == "" && f.marks[0] != "" }

func (f layoutFile) name() string {
	if f.isDocument() {
		return f.stem + ".json"
	}
	return f.stem + ".csv"
}

func (f layoutFile) rows(marks ...string) (r reading) {
	for _, mark := range marks {
		r = append(r, f.name()+":"+mark)
	}
	slices.Sort(r)
	return r
}

// size returns the number of rows in a group. Only the training rows are enough for a holdout.
func (l layout) size(group string) int {
	if name := l[0].name(); group == name+":" || group == name+":train" {
		return 24
	}
	return 2
}

// write creates the directory. A row's text is its group, its number and the salt.
func (l layout) write(t *testing.T, dir, salt string) {
	require.NoError(t, os.Mkdir(dir, 0o700))
	for _, f := range l {
		table := "q,a," + f.column + "\n"
		document := map[string][]map[string]string{}
		for _, mark := range f.marks {
			group := f.rows(mark)[0]
			for i := range l.size(group) {
				text := fmt.Sprint(group, " ", i, salt)
				table += text + ",x," + mark + "\n"
				document[mark] = append(document[mark], map[string]string{"q": text, "a": "x"})
			}
		}

		data := strings.ReplaceAll(table, ",\n", "\n")
		if f.isDocument() {
			encoded, err := json.Marshal(document)
			require.NoError(t, err)
			data = string(encoded)
		}
		cmdtest.WriteFile(t, dir, f.name(), data)
	}
}

// whole returns the readings of a file that stands for a split: all of it, or the part that is marked so.
func (f layoutFile) whole(split string) []reading {
	if f.column != "" {
		return []reading{f.rows(f.marks...), f.rows(split)}
	}
	return []reading{f.rows("")}
}

// beside returns the readings of a split that the training file's neighbors offer. A similar name casts
// doubt on any other reading, but is none by itself.
func (l layout) beside(split string) (likely, doubtful []reading) {
	first := l[0]
	var alike, plain []reading
	for _, f := range l[1:] {
		switch {
		case namedAfter[f.stem] != split:
		case slices.Contains(strings.Fields(relatives[first.stem].alike), f.stem):
			alike = append(alike, f.whole(split)...)
		case slices.Contains(strings.Fields(relatives[first.stem].similar), f.stem):
			doubtful = append(doubtful, f.rows(f.marks...))
		case !strings.Contains(f.stem, "_"):
			plain = append(plain, f.whole(split)...)
		}
	}

	// The plain names belong to train.csv, which shares them with a variant that has no file of its own.
	if l.has("train") && (first.stem != "train_100" || alike != nil) {
		plain = nil
	}
	return append(alike, plain...), doubtful
}

// readings returns what the val or test split of the training file could be.
func (l layout) readings(split string) []reading {
	all, doubtful := l.beside(split)
	if slices.Contains(l[0].marks, split) {
		all = append(all, l[0].rows(split))
	}
	if all == nil {
		return nil
	}
	return append(all, doubtful...)
}

// training returns what the training rows could be. A column may be a leftover if a file offers its split.
func (l layout) training() []reading {
	first := l[0]
	if first.marks[0] == "" {
		return []reading{first.rows("")}
	}
	for _, split := range first.marks[1:] {
		if all := l.readings(split); first.column != "" && len(all) > 1 {
			return append(all, first.rows("train"))
		}
	}
	return []reading{first.rows("train")}
}

// named returns the readings of a split if a command names the training file. Without any mark, that file
// may itself be the test rows.
func (l layout) named(split string) []reading {
	if first := l[0]; split == "test" && first.stem == "shop" && first.marks[0] == "" {
		likely, doubtful := l.beside(split)
		return slices.Concat(likely, doubtful, []reading{first.rows("")})
	}
	return l.readings(split)
}

// inDirectory returns the readings of a split if a command names the directory, whose plain names then
// count. It is nil if the directory also has the files of a named data set.
func (l layout) inDirectory(split string) []reading {
	plain := append(layout{{stem: "train", marks: []string{""}}}, l[1:]...)
	if l[0].stem == "train" {
		plain = l
	}
	namesDataSet := func(f layoutFile) bool {
		hasSplit := namedAfter[f.stem] == split && (l.has(split) || split == "val" && l.has("dev"))
		hasTraining := strings.Contains(f.stem, "_train") && l.has("train")
		return hasTraining || hasSplit && (strings.HasPrefix(f.stem, "shop_") || f.stem == "bank_test")
	}
	if slices.ContainsFunc(l, namesDataSet) {
		return nil
	}
	return plain.readings(split)
}

func (l layout) String() string {
	var names []string
	for _, f := range l {
		names = append(names, strings.TrimSuffix(f.name()+"="+f.column+strings.Join(f.marks, "+"), "="))
	}
	return strings.Join(names, " ")
}

// in returns the path of the training file in a directory.
func (l layout) in(dir string) string { return filepath.Join(dir, l[0].name()) }
