package optim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"

	"lukechampine.com/blake3"
)

// State is everything that training changes: the parameters, the optimizer's moments and the
// number of steps taken.
type State struct {
	Step   int64
	Params []float32
	M      []float32 // M holds the first moment or the momentum of each parameter.
	V      []float32 // V holds the second moments of the parameters that AdamW updates, in order.
}

// NewState returns the initial state, and takes ownership of params. muonParams is the result of
// [Config.MuonParams], which is 0 for AdamW.
func NewState(params []float32, muonParams int) *State {
	return &State{Params: params, M: make([]float32, len(params)), V: make([]float32, len(params)-muonParams)}
}

// muonParams returns the number of parameters without a second moment.
func (s *State) muonParams() int { return len(s.Params) - len(s.V) }

// Clone returns a deep copy of s.
func (s *State) Clone() *State {
	c := func(v []float32) []float32 { return append(make([]float32, 0, len(v)), v...) }
	return &State{Step: s.Step, Params: c(s.Params), M: c(s.M), V: c(s.V)}
}

// check verifies that the state is consistent.
func (s *State) check() error {
	if s.Step < 0 {
		return fmt.Errorf("state at step %d, want 0 or more", s.Step)
	}
	if len(s.M) != len(s.Params) || len(s.V) > len(s.Params) {
		return fmt.Errorf("state of %d parameters with %d first and %d second moments, want as many and no more",
			len(s.Params), len(s.M), len(s.V))
	}
	if len(s.Params) > math.MaxUint32 {
		return fmt.Errorf("state of %d parameters, want at most %d", len(s.Params), math.MaxUint32)
	}
	return nil
}

// The encoding of a State, all little endian:
//
//	magic "DPTSTATE" | uint32 version | int64 step | uint32 n | uint32 muon
//	n float32 params | n float32 m | n-muon float32 v
const (
	stateMagic   = "DPTSTATE"
	stateVersion = 1
	stateHeader  = len(stateMagic) + 4 + 8 + 4 + 4
)

// StateSize is the size in bytes of the encoding of a State; see NewState for the arguments.
func StateSize(params, muonParams int) int { return stateHeader + 4*(3*params-muonParams) }

// Size is the size in bytes of the encoding of s.
func (s *State) Size() int { return StateSize(len(s.Params), s.muonParams()) }

// MarshalBinary encodes s. Equal states have equal encodings.
func (s *State) MarshalBinary() ([]byte, error) {
	out := bytes.NewBuffer(make([]byte, 0, s.Size()))
	if err := s.Write(out); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// UnmarshalBinary decodes a state. It rejects a wrong length, non-finite values and negative second
// moments, and leaves s unchanged on error.
func (s *State) UnmarshalBinary(data []byte) error {
	d, err := decodeState(data)
	if err != nil {
		return fmt.Errorf("decode state: %w", err)
	}
	*s = *d
	return nil
}

func decodeState(data []byte) (*State, error) {
	if len(data) < stateHeader {
		return nil, fmt.Errorf("%d bytes, want at least the header's %d", len(data), stateHeader)
	}

	h, err := decodeHeader(data[:stateHeader])
	if err != nil {
		return nil, err
	}

	body := data[stateHeader:]
	if want := StateSize(h.params, h.muonParams) - stateHeader; len(body) != want {
		return nil, fmt.Errorf("%d bytes after the header, want %d for %d parameters", len(body), want, h.params)
	}

	s := NewState(make([]float32, h.params), h.muonParams)
	s.Step = h.step
	for k, part := range s.parts() {
		if err := decodeFloats(part, body[k*4*h.params:], k, 0); err != nil {
			return nil, err
		}
	}

	return s, nil
}

// header holds the fields that precede the vectors of an encoded State.
type header struct {
	step               int64
	params, muonParams int
}

func decodeHeader(data []byte) (header, error) {
	rest, ok := bytes.CutPrefix(data, []byte(stateMagic))
	if !ok {
		return header{}, fmt.Errorf("starts with %q, want %q", data[:len(stateMagic)], stateMagic)
	}
	if v := binary.LittleEndian.Uint32(rest); v != stateVersion {
		return header{}, fmt.Errorf("version %d, want %d", v, stateVersion)
	}

	h := header{
		step:       int64(binary.LittleEndian.Uint64(rest[4:])),
		params:     int(binary.LittleEndian.Uint32(rest[12:])),
		muonParams: int(binary.LittleEndian.Uint32(rest[16:])),
	}
	if h.step < 0 {
		return h, fmt.Errorf("state at step %d, want 0 or more", h.step)
	}
	if h.muonParams > h.params {
		return h, fmt.Errorf("%d parameters without a second moment, want at most %d", h.muonParams, h.params)
	}
	return h, nil
}

// parts returns the vectors in encoding order.
func (s *State) parts() [3][]float32 { return [...][]float32{s.Params, s.M, s.V} }

// decodeFloats decodes and validates elements of part k, starting at index first.
func decodeFloats(into []float32, data []byte, k, first int) error {
	name := [...]string{"parameter", "first moment", "second moment"}[k]
	for i := range into {
		v := math.Float32frombits(binary.LittleEndian.Uint32(data[4*i:]))
		if v-v != 0 { // The difference is NaN unless v is finite.
			return fmt.Errorf("%s %d is %v, want a finite number", name, first+i, v)
		}
		if k == 2 && v < 0 {
			return fmt.Errorf("%s %d is %v, want 0 or more", name, first+i, v)
		}
		into[i] = v
	}

	return nil
}

// Digest returns the BLAKE3 hash of the encoding of s. Every worker computes it at every step, for
// which SHA-256 takes ten times as long on a CPU without SHA instructions. It panics if s is
// inconsistent.
func (s *State) Digest() [32]byte {
	h := blake3.New(32, nil)
	if err := s.Write(h); err != nil {
		panic(err)
	}
	return [32]byte(h.Sum(nil))
}
