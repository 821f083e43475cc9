package sweep

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
)

// change holds the settings that the same choices get today, and those that they got when a run began.
type change struct{ current, recorded job.Settings }

// keepDefaults gives a trial that has not begun the defaults of a begun run of its method, model and task.
// An upgrade would otherwise show as an effect of whatever the sweep varies. It fails if a changed
// default also depends on that, because the trial's former value is then unknown.
func (t *Trial) keepDefaults(changes []change) error {
	s := t.Settings
	i := slices.IndexFunc(changes, func(c change) bool {
		other := c.current
		return other.Method == s.Method && other.PromptLayers == s.PromptLayers && other.Model == s.Model &&
			other.Task == s.Task
	})
	if i < 0 {
		return nil
	}

	own, current, recorded := fieldsOf(s), fieldsOf(changes[i].current), fieldsOf(changes[i].recorded)
	names := slices.Concat(slices.Sorted(maps.Keys(current)), slices.Sorted(maps.Keys(recorded)))
	kept := maps.Clone(own)
	for _, name := range names {
		switch {
		case bytes.Equal(current[name], recorded[name]), bytes.Equal(own[name], recorded[name]):
		case bytes.Equal(own[name], current[name]):
			kept[name] = recorded[name] // An absent field becomes null, and so keeps its zero value.
		default:
			return fault.Permanent(fmt.Errorf("run %s cannot join the runs that an earlier version has begun, "+
				"because the default of %s has changed; finish the sweep with that version, or use another --out",
				t.Name, name))
		}
	}

	data, _ := json.Marshal(kept) // Its values have just been decoded.
	t.Settings = job.Settings{}
	if err := json.Unmarshal(data, &t.Settings); err != nil {
		return err
	}
	t.Name = RunName(t.Settings, t.Point)
	return nil
}

// fieldsOf returns the settings as job.json stores them.
func fieldsOf(s job.Settings) (fields map[string]json.RawMessage) {
	data, _ := json.Marshal(s) // Valid settings can be encoded.
	_ = json.Unmarshal(data, &fields)
	return fields
}
