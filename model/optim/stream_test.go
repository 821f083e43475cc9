package optim

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// largest is a buffer that records its largest write.
type largest struct {
	bytes.Buffer
	chunk int
}

func (l *largest) Write(p []byte) (int, error) {
	l.chunk = max(l.chunk, len(p))
	return l.Buffer.Write(p)
}

// numbered returns a state with distinct values.
func numbered(n int) *State {
	s := NewState(make([]float32, n), 0)
	s.Step = int64(n)
	for i := range n {
		s.Params[i] = float32(i) + 0.25
		s.M[i] = -float32(i) - 0.5
		s.V[i] = float32(i) + 0.75
	}
	return s
}

// Streaming a state must match encoding it at once, for any chunk boundary.
func TestStateStreaming(t *testing.T) {
	const chunk = chunkSize / 4
	for _, n := range []int{0, 1, 2, chunk/3 - 3, chunk / 3, chunk - 7, chunk - 1, chunk, chunk + 1, 3*chunk + 5} {
		s := numbered(n)
		whole, err := s.MarshalBinary()
		require.NoError(t, err)
		var out largest
		require.NoErrorf(t, s.Write(&out), "%d parameters", n)
		require.Equalf(t, whole, out.Bytes(), "%d parameters", n)
		require.LessOrEqualf(t, out.chunk, chunkSize, "%d parameters", n)

		back := numbered(n)
		back.Step = 1
		clear(back.V)
		rest := bytes.NewReader(append(slices.Clone(whole), "rest"...))
		require.NoErrorf(t, back.Read(iotest.HalfReader(rest)), "round trip of %d parameters failed", n)
		assert.Equalf(t, s.Step, back.Step, "round trip of %d parameters failed", n)
		assert.Equalf(t, s.Params, back.Params, "round trip of %d parameters failed", n)
		assert.Equalf(t, s.M, back.M, "round trip of %d parameters failed", n)
		assert.Equalf(t, s.V, back.V, "round trip of %d parameters failed", n)
		assert.Equalf(t, len("rest"), rest.Len(), "%d parameters, want the 4 behind the state", n)

		params, err := ReadParams(bytes.NewReader(whole), n)
		require.NoErrorf(t, err, "round trip of %d parameters without moments failed", n)
		assert.Equalf(t, s.Params, params, "round trip of %d parameters without moments failed", n)
	}
}

func TestStateStreamingErrors(t *testing.T) {
	s := numbered(3)
	data, err := s.MarshalBinary()
	require.NoError(t, err)
	change := func(at int, b ...byte) []byte {
		d := slices.Clone(data)
		copy(d[at:], b)
		return d
	}

	for want, bad := range map[string][]byte{
		"truncated: want 28 bytes, got 0":           nil,
		`starts with "XPTSTATE"`:                    change(0, 'X'),
		"version 2, want 1":                         change(8, 2),
		"state at step -1":                          change(12, 255, 255, 255, 255, 255, 255, 255, 255),
		"4 parameters, want 3":                      change(20, 4),
		"truncated: want 12 bytes, got 11":          data[:len(data)-1],
		"parameter 1 is +Inf, want a finite number": change(32, 0, 0, 0x80, 0x7f),
		"first moment 2 is":                         change(48, 0, 0, 0xc0, 0x7f),
		"second moment 0 is -3, want 0 or more":     change(52, 0, 0, 0x40, 0xc0),
	} {
		err := numbered(3).Read(bytes.NewReader(bad))
		assert.ErrorContains(t, err, want)

		_, err = ReadParams(bytes.NewReader(bad), 3)
		assert.ErrorContains(t, err, want, "parameters alone")
	}

	readFull := errors.New("no space left")
	assert.ErrorIs(t, s.Write(failing{readFull}), readFull)
	assert.ErrorIs(t, s.Read(iotest.ErrReader(readFull)), readFull)
}

type failing struct{ err error }

func (f failing) Write([]byte) (int, error) { return 0, f.err }

// FuzzRead checks that Read and UnmarshalBinary accept the same inputs.
// A state holds no second moments for the parameters that Muon updates.
func TestMuonStateRoundTrip(t *testing.T) {
	want := &State{Step: 3, Params: []float32{1, 2, 3}, M: []float32{4, 5, 6}, V: []float32{7}}
	data, err := want.MarshalBinary()
	require.NoError(t, err)
	assert.Len(t, data, StateSize(3, 2))

	decoded := new(State)
	require.NoError(t, decoded.UnmarshalBinary(data))
	assert.Equal(t, want, decoded)

	streamed := NewState(make([]float32, 3), 2)
	require.NoError(t, streamed.Read(bytes.NewReader(data)))
	assert.Equal(t, want, streamed)

	params, err := ReadParams(bytes.NewReader(data), 3)
	require.NoError(t, err)
	assert.Equal(t, want.Params, params)

	err = NewState(make([]float32, 3), 0).Read(bytes.NewReader(data))
	assert.ErrorContains(t, err, "1 second moments, want 3")
}

func FuzzRead(f *testing.F) {
	for _, n := range []int{0, 1, 3} {
		data, err := numbered(n).MarshalBinary()
		require.NoError(f, err)
		f.Add(data, uint8(n))
		f.Add(data[:len(data)/2], uint8(n))
	}
	f.Fuzz(func(t *testing.T, data []byte, n uint8) {
		var whole State
		wantErr := whole.UnmarshalBinary(data[:min(len(data), StateSize(int(n), 0))])
		s := NewState(make([]float32, n), 0)
		err := s.Read(bytes.NewReader(data))
		if wantErr == nil && (len(whole.Params) != int(n) || len(whole.V) != int(n)) {
			wantErr = io.ErrUnexpectedEOF // The sizes differ.
		}
		require.Equalf(t, wantErr == nil, err == nil,
			"%x for %d parameters: %v in chunks, %v in one buffer", data, n, err, wantErr)

		if err == nil {
			require.Equalf(t, whole.Digest(), s.Digest(), "%x for %d parameters decodes differently in chunks", data, n)
		}
	})
}
