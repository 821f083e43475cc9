package replica

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// FuzzParseSnapshot checks that parsing fails or returns slices of the input.
func FuzzParseSnapshot(f *testing.F) {
	dir, err := openSnapshots(f.TempDir(), slog.New(slog.DiscardHandler))
	require.NoError(f, err)
	sink, err := dir.Create(1, 7, 3, raft.Configuration{Servers: []raft.Server{{ID: "a", Address: "a:1"}}}, 2, nil)
	require.NoError(f, err)
	_, err = sink.Write([]byte("the machine"))
	require.NoError(f, err)
	require.NoError(f, sink.Close())
	list, err := dir.List()
	require.NoError(f, err)
	require.Len(f, list, 1)

	good, body, err := dir.read(list[0].ID)
	require.NoError(f, err)
	require.Equal(f, uint64(7), good.Index)
	require.Equal(f, uint64(3), good.Term)
	require.Equal(f, "the machine", string(body))

	seal := func(content []byte) []byte {
		sum := sha256.Sum256(content)
		return append(bytes.Clone(content), sum[:]...)
	}

	head := []byte(snapshotMagic)
	f.Add(append(binary.LittleEndian.AppendUint32(bytes.Clone(head), 2), "{}machine"...))
	f.Add(append(binary.LittleEndian.AppendUint32(bytes.Clone(head), 1<<31), "{}"...))
	f.Add(append(binary.LittleEndian.AppendUint32(bytes.Clone(head), 13), `{"Index":1e9}`...))
	f.Add([]byte{})

	f.Fuzz(func(t *testing.T, data []byte) {
		for _, file := range [][]byte{data, seal(data)} { // Try the input as is and with a valid digest.
			meta, body, err := parseSnapshot(file)
			if err != nil {
				continue
			}
			content := file[:len(file)-sha256.Size]
			assert.NotNilf(t, meta, "%d", len(file))
			assert.LessOrEqualf(t, len(body), len(content)-len(snapshotMagic)-4, "%d", len(file))
			assert.Truef(t, bytes.HasSuffix(content, body), "%d %d", len(file), len(body))
		}
	})
}
