package optim

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"unsafe"
)

// chunkSize is the buffer size for streaming a state, in bytes.
const chunkSize = 256 << 10

// Write streams the encoding of s to w.
func (s *State) Write(w io.Writer) error {
	if err := s.check(); err != nil {
		return fmt.Errorf("encode state: %w", err)
	}

	header := append(make([]byte, 0, stateHeader), stateMagic...)
	header = binary.LittleEndian.AppendUint32(header, stateVersion)
	header = binary.LittleEndian.AppendUint64(header, uint64(s.Step))
	header = binary.LittleEndian.AppendUint32(header, uint32(len(s.Params)))
	header = binary.LittleEndian.AppendUint32(header, uint32(s.muonParams()))
	if _, err := w.Write(header); err != nil {
		return fmt.Errorf("write state: %w", err)
	}

	for _, part := range s.parts() {
		for chunk := range slices.Chunk(part, chunkSize/4) {
			if _, err := w.Write(littleEndian(chunk)); err != nil {
				return fmt.Errorf("write state: %w", err)
			}
		}
	}

	return nil
}

// littleEndian returns the encoding of x. Where that is the native order, it shares x's memory,
// because every step encodes the whole state for its digest.
func littleEndian(x []float32) (b []byte) {
	if binary.NativeEndian.Uint16([]byte{1, 0}) == 1 {
		return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(x))), 4*len(x))
	}
	for _, v := range x {
		b = binary.LittleEndian.AppendUint32(b, math.Float32bits(v))
	}
	return b
}

// Read decodes a state with the same sizes into s, in place, and reads no further. It
// validates like UnmarshalBinary, but an error may leave s partially overwritten.
func (s *State) Read(r io.Reader) error {
	if err := s.read(r, s.parts()); err != nil {
		return fmt.Errorf("decode state: %w", err)
	}
	return nil
}

// ReadParams reads a whole state with the given parameter count and returns the parameters. The
// moments are validated and discarded.
func ReadParams(r io.Reader, params int) ([]float32, error) {
	s := State{Params: make([]float32, params)}
	if err := s.read(r, [...][]float32{s.Params, nil, nil}); err != nil {
		return nil, fmt.Errorf("decode state: %w", err)
	}
	return s.Params, nil
}

// read decodes into parts, discarding the data for nil parts.
func (s *State) read(r io.Reader, parts [3][]float32) error {
	want := len(s.Params)
	chunk := make([]byte, min(chunkSize, max(stateHeader, 4*want)))
	if err := readFull(r, chunk[:stateHeader]); err != nil {
		return err
	}

	h, err := decodeHeader(chunk[:stateHeader])
	if err != nil {
		return err
	}
	if h.params != want {
		return fmt.Errorf("%d parameters, want %d", h.params, want)
	}
	lengths := [...]int{want, want, want - h.muonParams}
	if v := parts[2]; v != nil && len(v) != lengths[2] {
		return fmt.Errorf("%d second moments, want %d", lengths[2], len(v))
	}

	s.Step = h.step
	var dropped [chunkSize / 4]float32
	for k, part := range parts {
		for at := 0; at < lengths[k]; {
			n := min(lengths[k]-at, len(chunk)/4)
			if err := readFull(r, chunk[:4*n]); err != nil {
				return err
			}

			into := dropped[:n]
			if part != nil {
				into = part[at : at+n]
			}
			if err := decodeFloats(into, chunk, k, at); err != nil {
				return err
			}
			at += n
		}
	}

	return nil
}

func readFull(r io.Reader, b []byte) error {
	n, err := io.ReadFull(r, b)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("truncated: want %d bytes, got %d: %w", len(b), n, io.ErrUnexpectedEOF)
	}
	return err
}
