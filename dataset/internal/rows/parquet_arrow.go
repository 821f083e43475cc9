package rows

import (
	"encoding/base64"
	"encoding/binary"
	"strings"

	flatbuffers "github.com/google/flatbuffers/go"
	"github.com/parquet-go/parquet-go"
)

// arrowType holds what Parquet's own schema does not say about a leaf. A duration, for example, is
// there a plain integer.
type arrowType struct {
	zone        string // zone is the time zone of a timestamp.
	unsupported string // unsupported names a type whose stored values mean something else.
}

// These are the vtable offsets and the type tags that are used here, from Message.fbs and Schema.fbs of Arrow.
const (
	messageHeader, schemaFields                           = 8, 6
	fieldTypeTag, fieldType, fieldChildren, fieldMetadata = 8, 10, 14, 16
	intWidth, timestampZone, pairKey, pairValue           = 4, 6, 4, 6

	intTag, timestampTag, intervalTag, durationTag = 2, 10, 11, 18
)

// arrowTypes returns the type of each leaf according to the Arrow schema that pandas, polars and datasets
// add to a file. It returns nil if there is no valid one.
func arrowTypes(file *parquet.File) (types []arrowType) {
	defer func() {
		if recover() != nil { // An offset is out of range.
			types = nil
		}
	}()

	encoded, _ := file.Lookup("ARROW:schema")
	data, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || len(data) == 0 {
		return nil
	}
	if binary.LittleEndian.Uint32(data) == 0xffffffff {
		data = data[4:] // Skip the continuation marker.
	}
	data = data[4:] // The length precedes the message.
	message := flatTable{flatbuffers.Table{Bytes: data, Pos: flatbuffers.GetUOffsetT(data)}}

	leaves := len(file.Schema().Columns())
	budget := len(data) // Offsets may be shared, so a small schema could describe a huge tree.
	var visit func(field flatTable)
	visit = func(field flatTable) {
		children := field.tables(fieldChildren)
		if budget -= 1 + len(children); budget < 0 {
			return
		}
		if children == nil {
			types = append(types, arrowTypeOf(field))
		}
		for _, child := range children {
			visit(child)
		}
	}
	for _, field := range message.table(messageHeader).tables(schemaFields) {
		visit(field)
	}

	if len(types) != leaves {
		return nil
	}
	return types
}

func arrowTypeOf(field flatTable) (t arrowType) {
	switch field.GetByteSlot(fieldTypeTag, 0) {
	case intTag: // polars stores a wider integer than Parquet has as plain bytes.
		if integer := field.table(fieldType); integer.GetInt32Slot(intWidth, 0) == 128 {
			t.unsupported = "int128"
		}
	case timestampTag:
		t.zone = field.table(fieldType).text(timestampZone)
	case intervalTag:
		t.unsupported = "interval"
	case durationTag: // Python, pandas and polars each print it differently.
		t.unsupported = "duration"
	}

	for _, pair := range field.tables(fieldMetadata) {
		name := pair.text(pairValue)
		hasOwnMeaning := strings.HasPrefix(name, "pandas.") || name == "arrow.bool8"
		if pair.text(pairKey) == "ARROW:extension:name" && hasOwnMeaning {
			t.unsupported = Clip(name)
		}
	}
	return t
}

// flatTable reads the members of a table by their vtable offsets. Its methods panic if the buffer is invalid.
type flatTable struct{ flatbuffers.Table }

// table returns a member that is a union, and that must be present.
func (t flatTable) table(member flatbuffers.VOffsetT) (inner flatTable) {
	t.Union(&inner.Table, flatbuffers.UOffsetT(t.Offset(member)))
	return inner
}

// text returns a member that is a string.
func (t flatTable) text(member flatbuffers.VOffsetT) string {
	offset := flatbuffers.UOffsetT(t.Offset(member))
	if offset == 0 {
		return ""
	}
	return string(t.ByteVector(t.Pos + offset))
}

// tables returns a member that is a vector of tables.
func (t flatTable) tables(member flatbuffers.VOffsetT) (tables []flatTable) {
	offset := flatbuffers.UOffsetT(t.Offset(member))
	if offset == 0 {
		return nil
	}
	for i := range t.VectorLen(offset) {
		position := t.Indirect(t.Vector(offset) + flatbuffers.UOffsetT(i*flatbuffers.SizeUOffsetT))
		tables = append(tables, flatTable{flatbuffers.Table{Bytes: t.Bytes, Pos: position}})
	}
	return tables
}
