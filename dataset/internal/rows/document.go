package rows

import (
	"bufio"
	"bytes"
	"encoding/json"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"slices"
	"strconv"

	"github.com/dptune/dpt/internal/sysmem"
)

// documentRows reads the rows of a single JSON document. They are slices of its text.
type documentRows struct {
	*rowParser
	arrays []*container // arrays holds the arrays that may have more rows.
	number int
}

// openJSON reads JSON Lines or a document with a table, either at the top level or in a member. This
// covers every orientation of pandas' to_json.
func openJSON(_ fs.File, r io.Reader, opt Options) (Reader, error) {
	doc, lines, err := readDocument(r)
	if err != nil {
		return nil, err
	}
	if doc == nil {
		return newJSONRows(lines, opt), nil
	}

	tables := []json.RawMessage{doc}
	if o := objectOf(doc); doc[0] == '{' && !hasAny(o, opt.Fields) {
		if tables, err = opt.findTables(o, doc); err != nil {
			return nil, err
		}
		if o.Has("columns") && opt.Columns == nil {
			opt.Columns = o.Values("columns")
			opt.Explicit = nil
		}
	}

	d := &documentRows{rowParser: newRowParser(opt, &Layout{})}
	for _, table := range tables {
		array, err := opt.arrayOfRows(table)
		if err != nil {
			return nil, err
		}
		if first := firstValue(array); checkMembers(first) == nil && isSQuAD(first) {
			questions, err := flattenSQuAD(elementsOf(array), opt.Fields)
			if err != nil {
				return nil, err
			}
			array = arrayOf(questions)
		}
		d.arrays = append(d.arrays, openContainer(array))
	}
	return d, nil
}

// readDocument returns the text of r if that is one JSON array or object. Otherwise it returns the text
// as lines, which need not fit in memory.
func readDocument(r io.Reader) (doc []byte, lines io.Reader, err error) {
	in := bufio.NewReaderSize(r, 1<<20)
	head, err := in.Peek(in.Size())
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, nil, err
	}
	if startsLines(WithoutNaN(head)) {
		return nil, in, nil
	}

	data, err := sysmem.ReadAll(in)
	if err != nil {
		return nil, nil, err
	}
	data = WithoutNaN(data)
	doc = bytes.TrimSpace(data)
	if len(doc) == 0 || (doc[0] != '[' && doc[0] != '{') || bytes.IndexByte(doc, 0) >= 0 {
		return nil, bytes.NewReader(data), nil // Reading the first line reports the error.
	}
	if json.Valid(doc) {
		return doc, nil, checkMembers(doc)
	}
	if startsLines(data) {
		return nil, bytes.NewReader(data), nil
	}

	err = json.Unmarshal(data, new(struct{})) // It validates the text before it decodes any.
	if syntaxErr, ok := errors.AsType[*json.SyntaxError](err); ok {
		err = fmt.Errorf("line %d: %w", 1+bytes.Count(data[:syntaxErr.Offset], []byte("\n")), err)
	}
	return nil, nil, err
}

// startsLines reports whether more text follows the first array or object.
func startsLines(text []byte) bool {
	decoder := jsontext.NewDecoder(bytes.NewBuffer(text), lenient...)
	if kind := decoder.PeekKind(); kind != '{' && kind != '[' || decoder.SkipValue() != nil {
		return false
	}
	return len(bytes.TrimSpace(text[decoder.InputOffset():])) > 0
}

// memberSize estimates the bytes that a member or a cell takes while an object is taken apart.
const memberSize = 256

// checkMembers returns an error if an object has more members than fit in memory.
func checkMembers(value []byte) error {
	if len(value) == 0 || value[0] != '{' {
		return nil
	}
	var count int64
	for range eachMember(value) {
		count++
	}
	return checkCells(count)
}

func checkCells(count int64) error {
	if err := sysmem.Check(count * memberSize); err != nil {
		return fmt.Errorf("the document has %d values by name, so %w; save it as JSON Lines", count, err)
	}
	return nil
}

// objectOf returns the members of valid JSON, or none if it is not an object.
func objectOf(value []byte) Object {
	if len(value) == 0 || value[0] != '{' {
		return NewObject(nil, false)
	}
	return NewObject(membersOf(value), false)
}

// firstValue returns the first value in an array or an object, or nil.
func firstValue(container []byte) json.RawMessage {
	switch container[0] {
	case '[':
		for value := range eachElement(container) {
			return value
		}
	case '{':
		for _, value := range eachMember(container) {
			return value
		}
	}
	return nil
}

// findTables returns the tables of a document that is an object without the fields. They are under the
// name of a split, under "data", or in the only array whose rows have the fields.
func (opt Options) findTables(o Object, doc []byte) ([]json.RawMessage, error) {
	own, all, underData := tablesIn(o, opt.Keys), tablesIn(o, opt.Splits), tablesIn(o, []string{"data"})
	switch {
	case own != nil:
		return own[:1], nil
	case all != nil && opt.AllTables:
		return all, nil
	case all != nil:
		return nil, fmt.Errorf("the document has no split %s, but has others", opt.Keys[0])
	case underData != nil:
		return underData, nil
	}

	var arrays, fitting []string
	for name, value := range o.Fields {
		if first := firstValue(value); value[0] == '[' && first != nil && first[0] == '{' {
			arrays = append(arrays, name)
			if hasAny(objectOf(first), opt.Fields) {
				fitting = append(fitting, name)
			}
		}
	}
	slices.Sort(fitting)
	switch {
	case len(fitting) > 1:
		return nil, fmt.Errorf("the document has rows under both %s and %s; keep one of them, or name them after "+
			"their splits", Clip(fitting[0]), Clip(fitting[1]))
	case len(fitting) == 1:
		return []json.RawMessage{o.Fields[fitting[0]]}, nil
	case len(arrays) == 1: // The error then lists the fields of its rows.
		return []json.RawMessage{o.Fields[arrays[0]]}, nil
	}
	return []json.RawMessage{doc}, nil
}

// tablesIn returns the members of a document that have one of the keys and can hold rows.
func tablesIn(o Object, keys []string) (tables []json.RawMessage) {
	for _, key := range keys {
		if table, ok := o.member(key); ok && (table[0] == '[' || table[0] == '{') {
			tables = append(tables, table)
		}
	}
	return tables
}

// Tables returns those of the keys under which a file has a non-empty table. It returns none unless the
// file is a JSON document.
func (d Dialect) Tables(f fs.File, name string, keys []string) []string {
	if _, format, _, _ := FormatOf(name); format != ".json" {
		return nil
	}
	_, r, _, err := d.decode(f, f, name)
	if err != nil {
		return nil // Reading the rows reports it.
	}

	in := bufio.NewReader(r)
	if head, _ := in.Peek(64); bytes.HasPrefix(bytes.TrimSpace(head), []byte("[")) {
		return nil
	}
	doc, _, err := readDocument(in)
	if err != nil {
		return nil
	}

	o := objectOf(doc)
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		table, ok := o.member(key)
		return !ok || firstValue(table) == nil
	})
}

func hasAny(o Object, fields []string) bool {
	return slices.ContainsFunc(fields, func(name string) bool {
		_, ok := o.Find(name)
		return ok
	})
}

// arrayOfRows converts a table to an array. The table may also be an object that is keyed by row ID or
// by column name. Any other object is a single row.
func (opt Options) arrayOfRows(table []byte) ([]byte, error) {
	if table[0] == '[' {
		return table, nil
	}
	if err := checkMembers(table); err != nil {
		return nil, err
	}

	var values []json.RawMessage
	for _, value := range eachMember(table) {
		if value[0] != '{' && value[0] != '[' {
			return arrayOf([]json.RawMessage{table}), nil
		}
		values = append(values, value)
	}

	o := objectOf(table)
	switch {
	case slices.ContainsFunc(opt.Fields, o.Has):
		return transpose(table)
	case hasAny(o, opt.Fields):
		return arrayOf([]json.RawMessage{table}), nil
	case values != nil && opt.isColumn(values[0]): // The error then lists the columns.
		return transpose(table)
	}
	return arrayOf(values), nil
}

// isColumn reports whether a member of a table is a column, as pandas writes it, rather than a row. Its
// keys are then numbers that name no field.
func (opt Options) isColumn(value []byte) bool {
	isNumber := func(name string) bool {
		_, err := strconv.Atoi(name)
		return err == nil
	}
	if opt.Columns != nil || slices.ContainsFunc(opt.Fields, isNumber) {
		return false
	}
	for key := range eachCell(value) {
		return isNumber(key)
	}
	return false
}

// eachCell yields the keys and values of an object. The keys of an array are its indices.
func eachCell(column []byte) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		if column[0] == '{' {
			for name, value := range eachMember(column) {
				if !yield(unquote(name), value) {
					return
				}
			}
			return
		}

		index := 0
		for value := range eachElement(column) {
			if !yield(strconv.Itoa(index), value) {
				return
			}
			index++
		}
	}
}

// transpose converts an object of columns, which are arrays or objects keyed by row ID, to an array of
// rows.
func transpose(table []byte) ([]byte, error) {
	var size int64
	for name, column := range eachMember(table) {
		for _, value := range eachCell(column) {
			size += int64(len(name) + len(value) + memberSize/8)
		}
	}
	if err := sysmem.Check(4 * size); err != nil { // The rows grow, and are then joined.
		return nil, fmt.Errorf("the document is stored by column, so %w; save it as JSON Lines", err)
	}

	var rows []json.RawMessage
	var lastColumn []int // lastColumn holds the number of the last column that each row has got.
	indices := map[string]int{}
	number := 0
	for name, column := range eachMember(table) {
		number++
		for id, value := range eachCell(column) {
			i, known := indices[id]
			if !known {
				i = len(rows)
				indices[id] = i
				rows, lastColumn = append(rows, []byte("{")), append(lastColumn, 0)
			}
			if lastColumn[i] == number {
				return nil, fmt.Errorf("column %s has two values for row %s", Clip(unquote(name)), Clip(id))
			}
			lastColumn[i] = number
			rows[i] = append(append(append(append(rows[i], name...), ':'), value...), ',')
		}
	}

	for _, row := range rows {
		row[len(row)-1] = '}'
	}
	return arrayOf(rows), nil
}

func arrayOf(values []json.RawMessage) []byte {
	size := len("[]")
	for _, value := range values {
		size += len(value) + 1
	}

	array := append(make([]byte, 0, size), '[')
	for i, value := range values {
		if i > 0 {
			array = append(array, ',')
		}
		array = append(array, value...)
	}
	return append(array, ']')
}

func (d *documentRows) Next() (Object, error) {
	for ; len(d.arrays) > 0; d.arrays = d.arrays[1:] {
		if row := d.arrays[0].next(); row != nil {
			d.number++
			return d.parse(row)
		}
	}
	return Object{}, io.EOF
}

func (d *documentRows) Position() int { return d.number }
