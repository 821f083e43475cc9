package rows

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"
	"unicode/utf8"

	"github.com/dptune/dpt/internal/sysmem"
)

// documentRows reads the rows of a single JSON document.
type documentRows struct {
	rows    []json.RawMessage
	columns []string
	row     int
}

// openJSON reads JSON Lines or a document with a table, either at the top level or under the
// split's name or "data". This covers every orientation of pandas' to_json.
func openJSON(f fs.File, r io.Reader, opt Options) (Reader, error) {
	data, err := io.ReadAll(sysmem.LimitReader(r))
	if err != nil {
		return nil, err
	}
	dec := json.NewDecoder(bytes.NewReader(data))
	var doc json.RawMessage
	err = dec.Decode(&doc)
	if at, ok := errors.AsType[*json.SyntaxError](err); ok {
		return nil, fmt.Errorf("line %d: %w", 1+bytes.Count(data[:at.Offset], []byte("\n")), err)
	}
	if err != nil || len(bytes.TrimSpace(data[dec.InputOffset():])) > 0 {
		return openJSONL(f, bytes.NewReader(data), opt)
	}
	d := &documentRows{columns: opt.Columns}
	if o := Parse(doc); !hasAny(o, opt.Fields) {
		for _, key := range slices.Concat(opt.Keys, []string{"data"}) {
			if table := o.Fields[key]; table != nil && (table[0] == '[' || table[0] == '{') {
				doc = table
				break
			}
		}
		if o.Has("columns") && d.columns == nil {
			d.columns = o.Values("columns")
		}
	}
	d.rows, err = tableRows(doc, opt.Fields)
	return d, err
}

func hasAny(o Object, fields []string) bool {
	return slices.ContainsFunc(fields, func(name string) bool { _, ok := o.Find(name); return ok })
}

// tableRows returns the rows of an array, of an object keyed by row ID, or of an object keyed by
// column name. Any other value is a single row.
func tableRows(table json.RawMessage, fields []string) ([]json.RawMessage, error) {
	names, values, err := members(table)
	if err != nil || table[0] == '[' {
		return values, err
	}
	o := Parse(table)
	scalar := func(v json.RawMessage) bool { return v[0] != '{' && v[0] != '[' }
	switch {
	case !o.OK() || slices.ContainsFunc(values, scalar):
	case slices.ContainsFunc(fields, o.Has):
		return transpose(names, values)
	case !hasAny(o, fields):
		return values, nil
	}
	return []json.RawMessage{table}, nil
}

// transpose converts columns, which are arrays or objects keyed by row ID, to rows.
func transpose(names []string, columns []json.RawMessage) (rows []json.RawMessage, err error) {
	var order []string
	cells := map[string]map[string]json.RawMessage{}
	for i, column := range columns {
		ids, values, err := members(column)
		if err != nil {
			return nil, err
		}
		for j, id := range ids {
			if cells[id] == nil {
				order, cells[id] = append(order, id), map[string]json.RawMessage{}
			}
			if cells[id][names[i]] != nil {
				return nil, fmt.Errorf("column %s has two values for row %s", Clip(names[i]), Clip(id))
			}
			cells[id][names[i]] = values[j]
		}
	}
	for _, id := range order {
		row, err := json.Marshal(cells[id])
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// members returns the keys and values of an object in order. The keys of an array are its indices.
func members(raw json.RawMessage) (keys []string, values []json.RawMessage, err error) {
	dec := json.NewDecoder(bytes.NewReader(raw))
	for _, err = dec.Token(); err == nil && dec.More(); {
		var key json.Token = len(keys)
		var value json.RawMessage
		if raw[0] == '{' {
			key, err = dec.Token()
		}
		err = cmp.Or(err, dec.Decode(&value))
		keys, values = append(keys, fmt.Sprint(key)), append(values, value)
	}
	return keys, values, err
}

func (d *documentRows) Next() (Object, error) {
	if d.row == len(d.rows) {
		return Object{}, io.EOF
	}
	d.row++
	return parseValues(d.rows[d.row-1], d.columns)
}

// parseValues parses a row that is an object or a list. A list's columns default to its indices.
func parseValues(raw json.RawMessage, columns []string) (Object, error) {
	var values []json.RawMessage
	if raw[0] != '[' || !utf8.Valid(raw) || json.Unmarshal(raw, &values) != nil {
		return Parse(raw), nil
	}
	if columns != nil && len(values) != len(columns) {
		return Object{}, fmt.Errorf("got %d values, want %d, one per column", len(values), len(columns))
	}
	o := Object{Fields: map[string]json.RawMessage{}, err: new(error)}
	for i, v := range values {
		name := strconv.Itoa(i)
		if columns != nil {
			name = columns[i]
		}
		o.Fields[name] = v
	}
	return o, nil
}

func (d *documentRows) At() string { return fmt.Sprintf(": row %d", d.row) }
