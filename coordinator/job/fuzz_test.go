package job_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
)

// FuzzStoredSettings checks that valid settings survive a round trip.
func FuzzStoredSettings(f *testing.F) {
	s := job.PaperSettings()
	good, err := json.Marshal(s)
	require.NoError(f, err)
	f.Add(good)
	s.Patience = 3
	s.Shots = 16
	s.Task = "rte,cb"
	s.Mixture = "equal"
	good, err = json.Marshal(s)
	require.NoError(f, err)

	f.Add(good)
	f.Add(bytes.Replace(good, []byte(`"LR":0.3`), []byte(`"LR":-1`), 1))
	f.Add(append(bytes.Clone(good), "{}"...))
	f.Add([]byte(`{"PromptLength":1e99}`))
	f.Add([]byte(`{"Sudo":1}`))
	f.Add([]byte(`null`))

	f.Fuzz(func(t *testing.T, data []byte) {
		var s, back job.Settings
		if json.Unmarshal(data, &s) != nil || s.Validate() != nil {
			return
		}
		again, err := json.Marshal(s)
		require.NoErrorf(t, err, "%s", data)
		require.NoErrorf(t, json.Unmarshal(again, &back), "%s", data)
		assert.Equalf(t, s, back, "%s", data)
	})
}
