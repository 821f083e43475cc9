package rows

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/dptune/dpt/dataset/internal/pystr"
	"github.com/dptune/dpt/dataset/internal/ucd"
)

// Visible returns a name or a label in NFC, without white space and invisible characters at its
// ends. Two texts that look the same in a spreadsheet then are the same.
func Visible(text string) string {
	return ucd.V15.NFC(strings.TrimFunc(text, func(r rune) bool {
		// The format characters above U+FFFF are parts of emoji.
		return pystr.IsSpace(r) || (r > unicode.MaxASCII && r <= 0xffff && unicode.Is(unicode.Cf, r))
	}))
}

// SameName reports whether two names of columns differ at most in case and in what [Visible] removes.
func SameName(a, b string) bool { return strings.EqualFold(Visible(a), Visible(b)) }

// Name returns the name under which the object has a field: the exact one, or else the only one for
// which [SameName] holds.
func (o Object) Name(field string) (name string, ok bool) {
	if _, ok := o.Fields[field]; ok {
		return field, true
	}

	matches := 0
	for other := range o.Fields {
		if SameName(other, field) {
			name = other
			matches++
		}
	}
	return name, matches == 1
}

func (o Object) member(field string) (json.RawMessage, bool) {
	if raw, ok := o.Fields[field]; ok {
		return raw, true
	}
	if name, ok := o.Name(field); ok {
		return o.Fields[name], true
	}
	return nil, false
}

// Members is like Fields, but includes the unused members of a JSON row.
func (o Object) Members() map[string]json.RawMessage {
	if o.whole != nil {
		return membersOf(o.whole)
	}
	return o.Fields
}

// Names returns the sorted names of the row's fields, whether they are used or not.
func (o Object) Names() []string {
	if o.layout != nil && o.layout.Columns != nil {
		return slices.Compact(slices.Sorted(slices.Values(o.layout.Columns)))
	}
	return slices.Sorted(maps.Keys(o.Members()))
}

// ClassNames returns the names that the row's file gives to the numbers in a field, or nil.
func (o Object) ClassNames(field string) []string {
	if o.layout == nil {
		return nil
	}
	if names, ok := o.layout.ClassNames[field]; ok {
		return names
	}
	if _, isOtherColumn := o.Fields[field]; isOtherColumn {
		return nil
	}
	for path, names := range o.layout.ClassNames {
		if SameName(path, field) {
			return names
		}
	}
	return nil
}

// Options configures a Reader.
type Options struct {
	Dialect
	// Fields holds the columns or dotted paths that every row needs, and Optional those that it may
	// have. Other columns are not decoded and cannot cause an error, unless AllColumns is set.
	Fields, Optional []string
	AllColumns       bool
	// Watched holds those of Optional that are only searched for words, so that a table may have any bytes there.
	Watched []string
	// textColumns also reads Parquet's columns of strings, which a table and JSON always have at hand.
	textColumns bool

	// Keys names the members of a JSON document that may hold the table, and Splits those that hold
	// any table. If the document has only other splits, AllTables reads them all instead of failing.
	Keys, Splits []string
	AllTables    bool

	// EmptyRows reads an empty line between the rows of a table with one column as an empty cell.
	EmptyRows bool

	MaxRow int // MaxRow is the size limit of a row in bytes.
	// WidensFloat32 writes a 32-bit float in Parquet with the digits of a 64-bit one.
	WidensFloat32 bool
}

// holds reports whether a column is a field, or the start of its dotted path.
func holds(column, field string) bool {
	for i := range len(field) {
		if field[i] == '.' && SameName(column, field[:i]) {
			return true
		}
	}
	return SameName(column, field)
}

// holdsAny reports whether a column holds one of the fields.
func holdsAny(column string, fields []string) bool {
	return slices.ContainsFunc(fields, func(field string) bool { return holds(column, field) })
}

// Requires reports whether a column or a dotted path is one of Fields, or a part of one.
func (opt Options) Requires(path string) bool {
	return slices.ContainsFunc(opt.Fields, func(field string) bool { return holds(field, path) })
}

// uses reports whether a column is read.
func (opt Options) uses(column string) bool {
	return opt.AllColumns || holdsAny(column, opt.Fields) || holdsAny(column, opt.Optional)
}
