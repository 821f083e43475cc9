package rows

import (
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"slices"
	"strings"
)

// searchedRows is the number of rows in which FindColumns looks.
const searchedRows = 200

// maxBlankColumns keeps a wide and sparse table from being decoded whole.
const maxBlankColumns = 16

// These limit the search within a field, because the names of an object's members may be data.
const (
	searchedMembers = 256
	longestPath     = 128
)

// FindColumns returns the sorted names or dotted paths of the columns, used or not, in which one of a file's
// first rows has a text that matches. It adds those that are blank in all of these rows, because only later
// ones can tell. It stops at an error, which reading the file reports.
func FindColumns(fsys fs.FS, name string, opt Options, matches func(text string) bool) []string {
	file, err := fsys.Open(name)
	if err != nil {
		return nil
	}
	defer file.Close()

	opt.textColumns = true
	reader, err := Open(file, file, name, opt)
	if err != nil {
		return nil
	}

	found := map[string]bool{}
	blanks := map[string]int{}
	for earlier := range searchedRows {
		row, err := reader.Next()
		if errors.Is(err, ErrHeader) {
			continue
		} else if err != nil {
			break
		}

		if table, isTable := reader.(*Table); isTable {
			for i, cell := range table.Cells() {
				if matches(cell) {
					found[table.Columns[i]] = true
				} else if cell == "" {
					blanks[table.Columns[i]]++
				}
			}
			continue
		}
		for column, value := range row.Members() {
			visitLeaves(column, value, func(path string, value json.RawMessage) {
				if value[0] == '"' && matches(unquote(value)) {
					found[path] = true
				} else if IsBlank(value) && blanks[path] == earlier {
					blanks[path]++
				}
			})
		}
	}

	// A repeated name, which cannot be read, has a higher count.
	maps.DeleteFunc(blanks, func(column string, n int) bool { return n != searchedRows || column == "" })
	if len(blanks) > maxBlankColumns { // A sparse object must not hide a column beside it.
		maps.DeleteFunc(blanks, func(column string, _ int) bool { return strings.Contains(column, ".") })
	}
	if len(blanks) <= maxBlankColumns {
		for column := range blanks {
			found[column] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}

// visitLeaves visits a value or, if it is an object, its members at any depth.
func visitLeaves(path string, value json.RawMessage, visit func(path string, value json.RawMessage)) {
	if value[0] != '{' || len(path) > longestPath {
		visit(path, value)
		return
	}
	count := 0
	for name, member := range eachMember(value) {
		if count++; count > searchedMembers {
			return
		}
		visitLeaves(path+"."+unquote(name), member, visit)
	}
}
