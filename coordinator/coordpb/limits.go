package coordpb

// What both ends of a connection hold messages to.
const (
	// MaxMessage bounds one message, in bytes. A trainer state that might not fit goes in pieces.
	MaxMessage = 64 << 20
	// MaxNameLength bounds every name and address that a peer gives, in bytes.
	MaxNameLength = 256
	// MaxSettings bounds the settings of a job that is submitted, in bytes of JSON.
	MaxSettings = 32 << 10
	// MaxFirstSettings bounds those in a client's first request on a connection: little is read of
	// strangers. A client with longer ones asks something else before.
	MaxFirstSettings = 4 << 10
	// ChunkSize is the number of bytes of a blob that a message carries; MaxChunkSize is the bound.
	ChunkSize    = 256 << 10
	MaxChunkSize = 1 << 20
)
