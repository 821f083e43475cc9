package coordpb

// Both ends of a connection enforce these limits.
const (
	// MaxMessage is the maximum message size in bytes. Larger trainer states are sent in chunks.
	MaxMessage = 64 << 20
	// MaxNameLength is the maximum length of a name or address in bytes.
	MaxNameLength = 256
	// ChunkSize is the size in bytes of the chunks sent, and MaxChunkSize is the largest accepted.
	ChunkSize    = 256 << 10
	MaxChunkSize = 1 << 20
)
