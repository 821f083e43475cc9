package rows

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
)

func FuzzValuesMatchUnmarshal(f *testing.F) {
	for _, seed := range []string{
		`{}`, `[ ]`, `""`, `{"a":1,"a" : [2, {"b":"}]"}] ,"\u0063":null}`, "[true,\t-1e3\r\n,\"\xff\"]",
		`["\\", "\\\"", "a\/b", "\ud83d\ude00", "\ud83d", "\u00e9\n\b\f\r\t", [[]], {"":{}}]`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if json.Valid(data) {
			checkValue(t, bytes.TrimSpace(data))
		}
	})
}

func checkValue(t *testing.T, value []byte) {
	switch value[0] {
	case '{':
		var want map[string]json.RawMessage
		require.NoError(t, json.Unmarshal(value, &want))
		require.Equal(t, want, membersOf(value))
		for _, member := range want {
			checkValue(t, member)
		}
	case '[':
		var want []json.RawMessage
		require.NoError(t, json.Unmarshal(value, &want))
		require.Equal(t, want, elementsOf(value))
		for _, element := range want {
			checkValue(t, element)
		}
	case '"':
		var want string
		require.NoError(t, json.Unmarshal(value, &want))
		require.Equal(t, want, unquote(value))
	}
}
