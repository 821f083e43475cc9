package dataset

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// Metric is a named score between 0 and 100.
type Metric struct {
	Name  string
	Value float64
}

// Metrics are a task's metrics in a fixed order.
type Metrics []Metric

// F1PerAnswer names a second version of ReCoRD's F1, which is reported only for comparison.
const F1PerAnswer = "f1_per_answer"

// Primary returns the F1 over a list's items if m has it. Otherwise it returns the mean of the
// task's own metrics, which is SuperGLUE's task score, or 0 if m is empty.
func (m Metrics) Primary() float64 {
	if f1, ok := m.Get(itemF1); ok {
		return f1
	}
	return m.mean()
}

// ByTask divides the metrics of a mixture by the tasks that their names start with; see [Tally.OfTask].
func (m Metrics) ByTask() (list []Metrics) {
	taskOf := func(i int) string { return m[i].Name[:strings.IndexByte(m[i].Name, '.')+1] }
	for i := range m {
		if i == 0 || taskOf(i) != taskOf(i-1) {
			list = append(list, nil)
		}
		list[len(list)-1] = append(list[len(list)-1], m[i])
	}
	return list
}

// PrimaryName names the value that Primary returns.
func (m Metrics) PrimaryName() string {
	if _, ok := m.Get(itemF1); ok {
		return itemF1
	}
	if len(m) == 1 {
		return m[0].Name
	}
	return "mean of metrics"
}

func (m Metrics) mean() float64 {
	var sum float64
	count := 0
	for _, one := range m {
		if one.Name != F1PerAnswer {
			sum += one.Value
			count++
		}
	}
	return sum / float64(max(count, 1))
}

// Get returns the value of the named metric.
func (m Metrics) Get(name string) (value float64, ok bool) {
	for _, one := range m {
		if one.Name == name {
			return one.Value, true
		}
	}
	return 0, false
}

// String formats the metrics with two decimals, such as "f1 71.25, em 70.00".
func (m Metrics) String() string {
	parts := make([]string, len(m))
	for i, one := range m {
		parts[i] = fmt.Sprintf("%s %.2f", one.Name, one.Value)
	}
	return strings.Join(parts, ", ")
}

// MarshalJSON encodes the metrics as an object, preserving their order.
func (m Metrics) MarshalJSON() ([]byte, error) {
	var out bytes.Buffer
	out.WriteByte('{')
	for i, one := range m {
		if i > 0 {
			out.WriteByte(',')
		}

		name, err := json.Marshal(one.Name)
		if err != nil {
			return nil, fmt.Errorf("name of metric %q: %w", one.Name, err)
		}

		value, err := json.Marshal(one.Value)
		if err != nil {
			return nil, fmt.Errorf("value of metric %q: %w", one.Name, err)
		}

		out.Write(name)
		out.WriteByte(':')
		out.Write(value)
	}

	out.WriteByte('}')
	return out.Bytes(), nil
}

// UnmarshalJSON decodes an object of metrics, preserving their order.
func (m *Metrics) UnmarshalJSON(data []byte) error { return m.decode(data) }

// decode is like UnmarshalJSON, but skips the given keys.
func (m *Metrics) decode(data []byte, skipped ...string) error {
	dec := json.NewDecoder(bytes.NewReader(data))
	open, err := dec.Token()
	if err != nil {
		return fmt.Errorf("reading metrics: %w", err)
	}
	if open == nil {
		return nil // By convention, null is a no-op.
	}
	if open != json.Delim('{') {
		return fmt.Errorf("metrics are %s, want an object of names and numbers", rows.Clip(string(data)))
	}

	*m = Metrics{}
	for dec.More() {
		name, err := dec.Token()
		if err != nil {
			return fmt.Errorf("reading metrics: %w", err)
		}
		one := Metric{Name: fmt.Sprint(name)}
		if slices.Contains(skipped, one.Name) {
			if err := dec.Decode(new(json.RawMessage)); err != nil {
				return fmt.Errorf("reading metrics: %w", err)
			}
			continue
		}

		if err := dec.Decode(&one.Value); err != nil {
			return fmt.Errorf("metric %q: %w", one.Name, err)
		}
		*m = append(*m, one)
	}

	return nil
}
