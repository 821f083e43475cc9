package job_test

import (
	"bytes"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
)

// FuzzParseRequest checks that accepted settings are valid and survive a round trip.
func FuzzParseRequest(f *testing.F) {
	s := job.PaperSettings()
	good, err := s.Request()
	require.NoError(f, err)
	f.Add(good)
	s.Patience = 3
	s.Shots = 16
	s.Task = "rte,cb"
	s.Mixture = "equal"
	good, err = s.Request()
	require.NoError(f, err)

	f.Add(good)
	f.Add(bytes.Replace(good, []byte(`"LR":0.3`), []byte(`"LR":-1`), 1))
	f.Add(append(bytes.Clone(good), "{}"...))
	f.Add([]byte(`{"PromptLength":1e99}`))
	f.Add([]byte(`{"Sudo":1}`))
	f.Add([]byte(`null`))

	f.Fuzz(func(t *testing.T, data []byte) {
		s, err := job.ParseRequest(data)
		if err != nil {
			return
		}
		again, err := s.Request()
		require.NoErrorf(t, err, "%s parses as %+v, which is out of range", data, s)
		back, err := job.ParseRequest(again)
		require.NoErrorf(t, err, "%s", data)
		assert.Equalf(t, s, back, "%s", data)
	})
}
