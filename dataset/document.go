package dataset

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strconv"

	"github.com/dptune/dpt/internal/sysmem"
)

// documentRows reads the rows of a single JSON document.
type documentRows struct {
	rows    []json.RawMessage
	columns []string
	row     int
}

// openJSON reads JSON Lines, an array of rows, an object of rows keyed by ID, or an object that
// holds such an array under the split's name or "data".
func openJSON(f fs.File, r io.Reader, opt readOptions) (rowReader, error) {
	data, err := io.ReadAll(sysmem.LimitReader(r))
	if err != nil {
		return nil, err
	}
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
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
	if doc[0] == '[' {
		return d, json.Unmarshal(doc, &d.rows)
	}
	o := parseLine(doc)
	if _, isRow := o.find(opt.answer); isRow || !o.ok() {
		d.rows = append(d.rows, doc)
		return d, nil
	}
	for _, key := range slices.Concat(splitNames[opt.split], []string{"data"}) {
		if rows := o.fields[key]; rows != nil && rows[0] == '[' {
			return d, json.Unmarshal(rows, &d.rows)
		}
	}
	// Decode the members again, because a map loses their order.
	dec = json.NewDecoder(bytes.NewReader(doc))
	for _, err = dec.Token(); err == nil && dec.More(); {
		var row json.RawMessage
		if _, err = dec.Token(); err == nil {
			err = dec.Decode(&row)
		}
		if err == nil && row[0] != '{' {
			d.rows = []json.RawMessage{doc}
			break
		}
		d.rows = append(d.rows, row)
	}
	return d, err
}

func (d *documentRows) next() (object, error) {
	if d.row == len(d.rows) {
		return object{}, io.EOF
	}
	raw := d.rows[d.row]
	d.row++
	var values []json.RawMessage
	if raw[0] != '[' || json.Unmarshal(raw, &values) != nil {
		return parseLine(raw), nil
	}
	if d.columns != nil && len(values) != len(d.columns) {
		return object{}, fmt.Errorf("got %d values, want %d, one per column", len(values), len(d.columns))
	}
	o := object{fields: map[string]json.RawMessage{}, err: new(error)}
	for i, v := range values {
		name := strconv.Itoa(i)
		if d.columns != nil {
			name = d.columns[i]
		}
		o.fields[name] = v
	}
	return o, nil
}

func (d *documentRows) at() string { return fmt.Sprintf(": row %d", d.row) }
