package report

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

// settings maps the names in a run's job.json to their values. It has every field of the spec that
// does not follow from the seed, so a new setting can never be averaged over by mistake.
type settings map[string]string

// initialAdapterNames maps the digest of each initial adapter to one of its names, so that runs share
// a row even if they reach the adapter by different paths.
func initialAdapterNames(runs []*run) map[string]string {
	names := map[string]string{}
	for _, r := range runs {
		if chosen := r.Chosen(); chosen != nil && chosen.InitialAdapter != nil {
			names[chosen.InitialAdapter.Digest] = filepath.Clean(chosen.InitialAdapter.Name)
		}
	}
	return names
}

func settingsOf(r *run, adapterNames map[string]string) settings {
	spec := r.Settings
	chosen := cmp.Or(r.Chosen(), &job.Settings{})
	s := settings{}
	s.add("", spec.Canonical())

	// A row's section and column show the first four. The others follow from the seed, or only from
	// which run of a sweep has evaluated the untuned model.
	for _, name := range []string{"model", "d_model", "task", "eval_split", "seed", "init_digest", "untuned_template"} {
		delete(s, name)
	}
	if spec.Steps != int64(spec.Epochs)*spec.StepsPerEpoch {
		delete(s, "epochs") // The steps have overridden them.
	}

	s["optimizer"] = cmp.Or(spec.Optimizer, optim.AdamW)
	s["rounds_gradients"] = strconv.FormatBool(spec.RoundsGradients)
	s["group_by_length"] = strconv.FormatBool(spec.GroupByLength)
	s["warmup"] = fmt.Sprint(chosen.Warmup)
	s["recipe"] = chosen.Recipe
	s["init"] = chosen.Init
	s["init_text"] = chosen.InitText
	if initial := chosen.InitialAdapter; initial != nil {
		s["init"] = adapterNames[initial.Digest]
		s["init_adapter_digest"] = fmt.Sprintf("%.12s", initial.Digest)
	}
	s["numerics"] = r.Numerics
	if r.MixedFrom > 0 {
		s["numerics"] += " and others"
	}
	if spec.PromptLength > 0 {
		s["prompt_layers"] = cmp.Or(spec.PromptLayers, adapter.LayersInput)
	}
	if spec.Bottleneck == 0 {
		delete(s, "bottleneck")
	}
	if s["head.class_weights"] != "" {
		s["head.class_weights"] = "balanced"
	}
	if spec.Shots > 0 {
		s.ignoreSample(chosen)
	} else {
		s["shots"] = allShots
	}
	return s
}

const allShots = "all"

// add adds a JSON value, or each field of an object under a dotted name.
func (s settings) add(name string, value json.RawMessage) {
	var fields map[string]json.RawMessage
	switch {
	case name == "task_descriptions":
		s[name] = ids.Sum(value).Short()
	case strings.HasSuffix(name, "_digest"):
		s[name] = fmt.Sprintf("%.12s", bytes.Trim(value, `"`))
	case json.Unmarshal(value, &fields) == nil:
		for field, inner := range fields {
			s.add(strings.TrimPrefix(name+"."+field, "."), inner)
		}
	default:
		s[name] = strings.NewReplacer(`"`, "", "[", "", "]", "").Replace(string(value))
	}
}

// ignoreSample removes what a few-shot run derives from its examples, because its seed draws them.
func (s settings) ignoreSample(chosen *job.Settings) {
	if s["pool_digest"] == "" { // Version 0.6 did not record it.
		s["data"] = chosen.Data
	}
	for name, derived := range map[string]bool{
		"train_digest":      true,
		"micro_batch":       chosen.MicroBatch == 0,
		"max_source_length": chosen.FitSourceLength,
		"max_target_length": chosen.FitTargetLength,
		"eval_every":        chosen.EvalCount > 0,
		"eval_sample":       chosen.EvalCount > 0,
	} {
		if derived {
			s[name] = "from the sample"
		}
	}
}

// These orders put causes before their consequences, so that a row is named "epochs = 5" and not by
// the steps that follow from it, which differ between tasks. Other settings come between them.
var (
	causes = []string{
		"recipe", "shots", "init", "init_text", "prompt_layers", "prompt_length", "bottleneck", "lora.r", "optimizer",
		"lr", "batch_size", "init_from", "template", "warmup",
	}
	consequences = []string{
		"epochs", "steps", "patience", "eval_every", "micro_batch", "task_descriptions", "train_digest", "eval_digest",
		"pool_digest", "eval_sample",
		"muon_parameters", "steps_per_epoch", "stop_after", "train_examples", "trainable_parameters", "warmup_steps",
	}
)

// settingNames returns the names of the cells' settings in that order.
func settingNames(cells []*cell) []string {
	all := settings{}
	for _, c := range cells {
		maps.Copy(all, c.settings)
	}
	others := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(name string) bool {
		return slices.Contains(causes, name) || slices.Contains(consequences, name)
	})
	return slices.Concat(causes, others, consequences)
}

// describe returns the values of the named settings, as in ", lr = 0.3".
func (s settings) describe(names []string) (text string) {
	for _, name := range names {
		text += fmt.Sprintf(", %s = %s", name, cmp.Or(s[name], "none"))
	}
	return text
}

// number returns a setting's position on an axis, or NaN if it is not numeric.
func (s settings) number(name string) float64 {
	if name == "shots" && s[name] == allShots {
		return math.Inf(1)
	}
	if v, err := strconv.ParseFloat(s[name], 64); err == nil && !strings.HasSuffix(name, "_digest") {
		return v
	}
	return math.NaN()
}
