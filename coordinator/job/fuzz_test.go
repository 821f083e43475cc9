package job_test

import (
	"bytes"
	"reflect"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
)

// FuzzParseRequest checks that accepted settings are valid and survive a round trip.
func FuzzParseRequest(f *testing.F) {
	s := job.DefaultSettings()
	good, err := s.Request()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	s.Patience, s.Shots, s.Task, s.Mixture = 3, 16, "rte,cb", "equal"
	if good, err = s.Request(); err != nil {
		f.Fatal(err)
	}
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
		if err != nil {
			t.Fatalf("%s parses as %+v, which is out of range: %v", data, s, err)
		}
		if back, err := job.ParseRequest(again); err != nil || !reflect.DeepEqual(back, s) {
			t.Errorf("%s parses as %+v, but round-trips to %+v, %v", data, s, back, err)
		}
	})
}
