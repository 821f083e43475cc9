package allreduce

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"strings"

	"github.com/dptune/dpt/allreduce/fixed"
)

// A message is a fixed header followed by a payload, all little-endian:
//
//	 0  magic "dpr" and format version 4
//	 4  kind: 1 reduce, 2 gather, 3 abort
//	 5  reserved, zero
//	 6  hop, uint16; in an abort, 1 if a member left and otherwise 0
//	 8  job tag, uint64: a prefix of the SHA-256 of the job ID
//	16  generation, uint64
//	24  step, uint64
//	32  sender's rank, uint32
//	36  vector length, uint32
//	40  chunk index, uint32
//	44  count, uint32: payload elements, or bytes in an abort
//	48  pass, uint32
//	52  CRC-32C of the preceding bytes and the payload
//	56  payload: the encoded chunk (wire.go), or the reason for an abort
//
// The checksum is necessary because corruption in the reduce phase reaches all members alike, so
// comparing their results would not detect it.
const (
	headerSize     = 56
	checksumOffset = 52
	wireVersion    = 4
	magic          = "dpr"

	// maxReason bounds the reason in an abort, in bytes.
	maxReason = 512
	// abortLeft is the hop of an abort whose cause is ErrLeft.
	abortLeft = 1
	// maxHops is the limit on hops per phase, whose index has 16 bits.
	maxHops = 1<<16 - 1
	// maxMembers is the largest group whose schedule fits maxHops.
	maxMembers = 1 << 16
)

type kind uint8

const (
	kindReduce = kind(Reduce)
	kindGather = kind(Gather)
	kindAbort  = kind(3)
)

// header is a message without its payload.
type header struct {
	kind       kind
	hop        int
	job        uint64
	generation Generation
	step       Step
	pass       Pass
	from       Rank
	length     int
	chunk      int
	count      int
}

func (h header) operation() operationID { return operationID{h.step, h.pass} }

// message is a decoded message. Its payload aliases the input buffer.
type message struct {
	header
	payload []byte
}

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// appendHeader starts a message in the empty buffer b. The caller appends the payload and calls
// seal.
func appendHeader(b []byte, h header) []byte {
	b = append(b, magic...)
	b = append(b, wireVersion, byte(h.kind), 0)
	b = binary.LittleEndian.AppendUint16(b, uint16(h.hop))
	b = binary.LittleEndian.AppendUint64(b, h.job)
	b = binary.LittleEndian.AppendUint64(b, uint64(h.generation))
	b = binary.LittleEndian.AppendUint64(b, uint64(h.step))
	b = binary.LittleEndian.AppendUint32(b, uint32(h.from))
	b = binary.LittleEndian.AppendUint32(b, uint32(h.length))
	b = binary.LittleEndian.AppendUint32(b, uint32(h.chunk))
	b = binary.LittleEndian.AppendUint32(b, uint32(h.count))
	b = binary.LittleEndian.AppendUint32(b, uint32(h.pass))

	return binary.LittleEndian.AppendUint32(b, 0)
}

// seal writes the checksum into a message that is otherwise complete.
func seal(b []byte) {
	binary.LittleEndian.PutUint32(b[checksumOffset:], messageCRC(b))
}

func messageCRC(b []byte) uint32 {
	return crc32.Update(crc32.Checksum(b[:checksumOffset], castagnoli), castagnoli, b[headerSize:])
}

// decodeMessage decodes b and validates everything that does not depend on the group's state.
func decodeMessage(b []byte) (message, error) {
	if len(b) < headerSize {
		return message{}, fmt.Errorf("message of %d bytes, want at least %d", len(b), headerSize)
	}
	if string(b[:3]) != magic || b[3] != wireVersion {
		return message{}, fmt.Errorf("message begins with % x, want %q and version %d", b[:4], magic, wireVersion)
	}

	if got, want := binary.LittleEndian.Uint32(b[checksumOffset:]), messageCRC(b); got != want {
		return message{}, fmt.Errorf("message has checksum %08x, want %08x", got, want)
	}

	m := message{
		header: header{
			kind:       kind(b[4]),
			hop:        int(binary.LittleEndian.Uint16(b[6:])),
			job:        binary.LittleEndian.Uint64(b[8:]),
			generation: Generation(binary.LittleEndian.Uint64(b[16:])),
			step:       Step(binary.LittleEndian.Uint64(b[24:])),
			from:       Rank(binary.LittleEndian.Uint32(b[32:])),
			length:     int(binary.LittleEndian.Uint32(b[36:])),
			chunk:      int(binary.LittleEndian.Uint32(b[40:])),
			count:      int(binary.LittleEndian.Uint32(b[44:])),
			pass:       Pass(binary.LittleEndian.Uint32(b[48:])),
		},
		payload: b[headerSize:],
	}

	if b[5] != 0 {
		return message{}, fmt.Errorf("message has %d in its reserved byte, want 0", b[5])
	}

	var err error
	switch m.kind {
	case kindReduce, kindGather:
		err = fixed.CheckPacked(m.payload, m.count)
	case kindAbort:
		if m.count > maxReason {
			return message{}, fmt.Errorf("abort with a reason of %d bytes, want at most %d", m.count, maxReason)
		}
		if m.count != len(m.payload) {
			err = errors.New("the length of its reason differs")
		}
	default:
		return message{}, fmt.Errorf("message of kind %d, want 1 to 3", b[4])
	}

	if err != nil {
		return message{}, fmt.Errorf("message announces %d items in %d bytes, but %w", m.count, len(m.payload), err)
	}
	return m, nil
}

// reason returns the payload of an abort as valid UTF-8.
func (m message) reason() string {
	return strings.ToValidUTF8(string(m.payload), "\ufffd")
}

// jobTag abbreviates a job ID for message headers. The handshake carries the full ID.
func jobTag(job string) uint64 {
	sum := sha256.Sum256([]byte(job))
	return binary.LittleEndian.Uint64(sum[:])
}

// clipReason truncates s to maxReason bytes at a character boundary.
func clipReason(s string) string {
	if len(s) > maxReason {
		s = s[:maxReason]
	}
	return strings.ToValidUTF8(s, "")
}
