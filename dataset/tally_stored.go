package dataset

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// storedTally is the stored form of a MetricTally.
type storedTally struct {
	Name      string        `json:"name"`
	Pooling   pooling       `json:"pooling"`
	Units     int           `json:"units"`
	ByPassage bool          `json:"by_passage,omitempty"`
	Fractions []storedTerms `json:"fractions"`
}

// storedTerms holds terms in columns, which compress well. Float32 is exact for counts, and suffices
// for the interval of any other metric.
type storedTerms struct {
	UnitSteps []int     `json:"unit_steps"` // UnitSteps holds each term's unit minus the previous one.
	Parts     []float32 `json:"parts"`
	Wholes    []float32 `json:"wholes"`
}

// These limits keep a corrupt file from exhausting the memory.
const maxTallyBytes, maxTallyUnits = 1 << 30, 1 << 26

// MarshalText encodes the tally as JSON, gzip and base64, in that order.
func (t Tally) MarshalText() ([]byte, error) {
	var list []storedTally
	for _, m := range t {
		stored := storedTally{Name: m.Name, Pooling: m.pooling, Units: m.units, ByPassage: m.byPassage}
		for _, terms := range m.terms {
			stored.Fractions = append(stored.Fractions, storeTerms(terms))
		}
		list = append(list, stored)
	}

	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	if err := errors.Join(json.NewEncoder(w).Encode(list), w.Close()); err != nil {
		return nil, fmt.Errorf("encode a tally: %w", err)
	}
	return base64.StdEncoding.AppendEncode(nil, compressed.Bytes()), nil
}

// UnmarshalText is the inverse of MarshalText.
func (t *Tally) UnmarshalText(text []byte) error {
	var list []storedTally
	r, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, bytes.NewReader(text)))
	if err != nil {
		return fmt.Errorf("read a tally: %w", err)
	}
	data, err := io.ReadAll(io.LimitReader(r, maxTallyBytes)) // Only the end of the stream has its checksum.
	if err == nil {
		err = json.Unmarshal(data, &list)
	}
	if err != nil {
		return fmt.Errorf("read a tally: %w", err)
	}

	*t = nil
	for _, stored := range list {
		m, ok := stored.decode()
		if !ok {
			return fmt.Errorf("the tally of metric %q is corrupt", stored.Name)
		}
		*t = append(*t, m)
	}
	return nil
}

func storeTerms(terms []term) (s storedTerms) {
	previous := 0
	for _, t := range terms {
		s.UnitSteps = append(s.UnitSteps, t.unit-previous)
		s.Parts = append(s.Parts, float32(t.part))
		s.Wholes = append(s.Wholes, float32(t.whole))
		previous = t.unit
	}
	return s
}

func (s storedTally) decode() (m MetricTally, ok bool) {
	isMean := s.Pooling == meanOfAll || s.Pooling == meanOfDefined
	isBLEU := s.Pooling == asBLEU && len(s.Fractions) == bleuFractions
	if !isMean && !isBLEU || s.Units < 1 || s.Units > maxTallyUnits {
		return m, false
	}

	m = MetricTally{Name: s.Name, pooling: s.Pooling, units: s.Units, byPassage: s.ByPassage}
	m.terms = make([][]term, len(s.Fractions))
	for index, stored := range s.Fractions {
		if len(stored.Parts) != len(stored.UnitSteps) || len(stored.Wholes) != len(stored.UnitSteps) {
			return m, false
		}
		unit := 0
		for i, step := range stored.UnitSteps {
			unit += step
			f := fraction{float64(stored.Parts[i]), float64(stored.Wholes[i])}
			if unit < 0 || unit >= s.Units || min(f.part, f.whole) < 0 {
				return m, false
			}
			m.terms[index] = append(m.terms[index], term{unit, f})
		}
	}
	return m, true
}
