package job

import (
	"bytes"
	"encoding/json"
	"fmt"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Request encodes the settings for the job queue. It returns an error if they are invalid or too
// large.
func (s Settings) Request() ([]byte, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	data, err := json.Marshal(s)
	if err != nil {
		return nil, fmt.Errorf("settings: %w", err)
	}
	if len(data) > coordpb.MaxSettings {
		return nil, fmt.Errorf("settings of %d bytes, want at most %d; shorten the paths, the initialization text "+
			"or the task config", len(data), coordpb.MaxSettings)
	}
	return data, nil
}

// ParseRequest decodes and validates the output of Request. Unknown fields are an error because
// they might affect the result.
func ParseRequest(data []byte) (Settings, error) {
	var s Settings
	dec := json.NewDecoder(bytes.NewReader(data))
	dec.DisallowUnknownFields()
	if err := dec.Decode(&s); err != nil {
		return Settings{}, fmt.Errorf("settings: %w", err)
	}
	if rest := bytes.TrimSpace(data[dec.InputOffset():]); len(rest) > 0 {
		return Settings{}, fmt.Errorf("settings: %d trailing bytes", len(rest))
	}
	_, err := s.Request()
	return s, err
}
