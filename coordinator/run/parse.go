package run

import "encoding/json"

// Parse is like [Open] for the content of a job.json.
func Parse(data []byte) (*Run, error) {
	r := new(Run)
	if err := json.Unmarshal(data, r); err != nil {
		return nil, err
	}
	r.migrate(data)
	return r, nil
}
