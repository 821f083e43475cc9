package allreduce

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	"github.com/dptune/dpt/allreduce/fixed"
)

func sealed(h header, payload []byte) []byte {
	b := append(appendHeader(nil, h), payload...)
	seal(b)
	return b
}

var sampleHeader = header{
	kind:       kindGather,
	hop:        513,
	job:        1<<63 + 5,
	generation: 1 << 40,
	step:       1<<50 + 1,
	pass:       1<<20 + 3,
	from:       7,
	length:     100000,
	chunk:      8,
	count:      2,
}

// These are the sizes of package fixed's encoding, which is part of the protocol.
const wordSize, blockSize = 16, 32

// word is a 128-bit element in two's complement.
type word struct{ lo, hi uint64 }

// elements returns an encoding of words at their full width.
func elements(words ...word) (b []byte) {
	for block := range slices.Chunk(words, blockSize) {
		b = append(b, 0, wordSize)
		for _, w := range block {
			b = binary.LittleEndian.AppendUint64(b, w.lo)
			b = binary.LittleEndian.AppendUint64(b, w.hi)
		}
	}
	return b
}

// setWord replaces element i of acc.
func setWord(acc *fixed.Accumulator, i int, w word) {
	if err := acc.SetSpan(i, i+1, elements(w)); err != nil {
		panic(err)
	}
}

// zeros returns the full-width encoding of n zeros.
func zeros(n int) []byte {
	var b []byte
	for ; n > 0; n -= blockSize {
		b = append(b, 0, wordSize)
		b = append(b, make([]byte, wordSize*min(n, blockSize))...)
	}
	return b
}

func TestMessageRoundTrip(t *testing.T) {
	payload := elements(word{lo: 1}, word{hi: 1 << 60})
	m, err := decodeMessage(sealed(sampleHeader, payload))
	require.NoError(t, err)
	assert.Equal(t, sampleHeader, m.header)
	assert.Equal(t, payload, m.payload)
	assert.Equal(t, headerSize, len(appendHeader(nil, sampleHeader)))

	h := header{kind: kindAbort, count: 4}
	m, err = decodeMessage(sealed(h, []byte("a\xff\xc3b")))
	require.NoError(t, err)
	assert.Equal(t, "a\ufffdb", m.reason())
}

func TestGarbledMessages(t *testing.T) {
	good := sealed(sampleHeader, zeros(2))
	changed := func(change func(b []byte) []byte) []byte { return change(bytes.Clone(good)) }
	resealed := func(i int, v byte) []byte {
		return changed(func(b []byte) []byte { b[i] = v; seal(b); return b })
	}

	tests := []struct {
		name string
		data []byte
		want string
	}{
		{"empty", nil, "0 bytes, want at least 56"},
		{"header cut", good[:headerSize-1], "55 bytes"},
		{"magic", resealed(0, 'x'), "begins with"},
		{"version", resealed(3, 9), "version 4"},
		{"kind", resealed(4, 4), "kind 4"},
		{"no kind", resealed(4, 0), "kind 0"},
		{"reserved", resealed(5, 1), "reserved"},
		{"payload cut", good[:len(good)-1], "checksum"},
		{"payload cut, resealed", sealed(sampleHeader, zeros(2)[:33]),
			"2 items in 33 bytes, but the last block is truncated"},
		{"payload too long", sealed(sampleHeader, append(zeros(2), 0)), "1 trailing bytes remain of 35"},
		{"no block", sealed(sampleHeader, nil), "truncated"},
		{"wide block", sealed(sampleHeader, append([]byte{0, 17}, make([]byte, 34)...)),
			"17 bytes shifted by 0 bits"},
		{"block shifted out", sealed(sampleHeader, append([]byte{8, 16}, make([]byte, 32)...)),
			"16 bytes shifted by 8 bits"},
		{"huge shift", sealed(sampleHeader, []byte{128, 0}), "shifted by 128 bits"},
		{"count", resealed(44, 3), "3 items in 34 bytes"},
		{"huge count", resealed(47, 255), "items"},
		{"abort's count", sealed(header{kind: kindAbort, count: 4}, []byte("why")), "length of its reason differs"},
		{"flipped bit in the payload", changed(func(b []byte) []byte { b[headerSize+5] ^= 4; return b }),
			"checksum"},
		{"flipped bit in the header", changed(func(b []byte) []byte { b[24] ^= 1; return b }), "checksum"},
		{"long reason", sealed(header{kind: kindAbort, count: maxReason + 1}, make([]byte, maxReason+1)),
			"at most 512"},
	}

	for _, tt := range tests {
		_, err := decodeMessage(tt.data)
		assert.ErrorContains(t, err, tt.want, tt.name)
	}
}

func TestHello(t *testing.T) {
	h := hello{
		generation: 1 << 40,
		from:       3,
		size:       4,
		job:        "job-1",
		members:    membershipDigest([]Member{{ID: "a"}, {ID: "b"}}),
	}
	data := h.append(nil)
	got, err := decodeHello(data)
	require.NoError(t, err)
	assert.Equal(t, h, got)

	bad := func(change func(h *hello)) []byte {
		c := h
		change(&c)
		return c.append(nil)
	}

	for name, data := range map[string][]byte{
		"empty":         nil,
		"cut":           data[:helloSize],
		"no job":        bad(func(h *hello) { h.job = "" }),
		"long job":      bad(func(h *hello) { h.job = strings.Repeat("x", maxJob+1) }),
		"rank too high": bad(func(h *hello) { h.from = 4 }),
		"rank negative": bad(func(h *hello) { h.from = -1 }),
		"size 1": bad(func(h *hello) {
			h.size = 1
			h.from = 0
		}),
		"huge size": bad(func(h *hello) { h.size = maxMembers + 1 }),
		"version":   append([]byte{wireVersion + 1}, data[1:]...),
	} {
		got, err := decodeHello(data)
		assert.Errorf(t, err, "%s: decoded as %+v", name, got)
	}

	_, err = helloOf(context.Background())
	assert.Error(t, err, "a request without metadata has a hello")

	two := metadata.Pairs(helloKey, string(data), helloKey, string(data))
	_, err = helloOf(metadata.NewIncomingContext(context.Background(), two))
	assert.Error(t, err, "a request with two hellos is accepted")
	assert.NotEqual(t, membershipDigest([]Member{{ID: "ab"}, {ID: "c"}}),
		membershipDigest([]Member{{ID: "a"}, {ID: "bc"}}), "different members have one digest")
}

func FuzzDecodeMessage(f *testing.F) {
	f.Add(sealed(sampleHeader, zeros(2)))
	f.Add(sealed(header{kind: kindAbort, count: 3}, []byte("why")))
	f.Add(sealed(header{kind: kindReduce}, nil))
	twoBlocks := append(elements(make([]word, blockSize)...), elements(
		word{lo: 3 << 20}, word{hi: 1 << 62}, word{}, word{}, word{}, word{}, word{}, word{hi: 1 << 63})...)
	f.Add(sealed(header{kind: kindReduce, count: blockSize + 8}, twoBlocks))

	f.Fuzz(func(t *testing.T, data []byte) {
		// The checksum rejects most mutations, so recompute it and decode again.
		resealed := bytes.Clone(data)
		if len(resealed) >= headerSize {
			seal(resealed)
		}

		for _, b := range [][]byte{data, resealed} {
			m, err := decodeMessage(b)
			if err != nil {
				continue
			}
			again := sealed(m.header, m.payload)
			require.Truef(t, bytes.Equal(again, b), "decoded %+v encodes as % x, not as % x", m, again, b)

			if m.kind == kindAbort {
				_ = m.reason()
			} else {
				acc := fixed.NewAccumulator(m.count)
				if acc.SetSpan(0, m.count, m.payload) != nil {
					continue // The payload is malformed.
				}
				again := fixed.NewAccumulator(m.count)
				require.NoError(t, again.SetSpan(0, m.count, acc.AppendSpan(nil, 0, m.count)))
				require.True(t, again.Equal(acc), "values differ after a second round trip")

				_ = acc.AddSpan(0, m.count, m.payload) // Overflow is allowed.
			}
		}
	})
}

func FuzzDecodeHello(f *testing.F) {
	f.Add(hello{generation: 1, from: 1, size: 2, job: "j"}.append(nil))
	f.Fuzz(func(t *testing.T, data []byte) {
		if h, err := decodeHello(data); err == nil {
			require.Truef(t, bytes.Equal(h.append(nil), data), "decoded %+v does not encode as % x", h, data)
		}
	})
}
