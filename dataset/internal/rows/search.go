package rows

import (
	"errors"
	"io/fs"
	"maps"
	"slices"
)

// searchedRows is the number of rows in which FindColumns looks.
const searchedRows = 200

// maxBlankColumns keeps a wide and sparse table from being decoded whole.
const maxBlankColumns = 16

// FindColumns returns the sorted names of the columns, used or not, in which one of a file's first rows
// has a text that matches. It adds those that are blank in all of these rows, because only later ones can
// tell. It stops at an error, which reading the file reports.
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
	for range searchedRows {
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
			if value[0] == '"' && matches(unquote(value)) {
				found[column] = true
			} else if IsBlank(value) {
				blanks[column]++
			}
		}
	}

	// A repeated name, which cannot be read, has a higher count.
	maps.DeleteFunc(blanks, func(column string, n int) bool { return n != searchedRows || column == "" })
	if len(blanks) <= maxBlankColumns {
		for column := range blanks {
			found[column] = true
		}
	}
	return slices.Sorted(maps.Keys(found))
}
