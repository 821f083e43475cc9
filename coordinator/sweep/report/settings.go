package report

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/optim"
)

// settings holds what the user chose for a run, apart from the seed, by names in snake case. It has
// every field of job.Settings, so a new setting can never be averaged over by mistake. It has nothing
// that the job derives from its examples, because the seed may draw those.
type settings map[string]string

// fileNames maps the digest of an input to the first name under which a run has read it. Runs then
// share a row even if they reach the input by different paths.
type fileNames map[string]string

// settingsOf returns the settings of a run, and adds the names of its inputs to names.
func settingsOf(r *finishedRun, names fileNames) settings {
	spec := r.Spec
	chosen := *cmp.Or(r.Settings, &job.Settings{})
	chosen.Optimizer = cmp.Or(chosen.Optimizer, optim.AdamW)
	chosen.PromptLength = chosen.PromptVectors()
	chosen.FitsLongTargets = !chosen.CapsTargets(spec) // Shorter targets are the same under both rules.

	s := settings{}
	s.addFields("", reflect.ValueOf(chosen))
	for _, config := range chosen.TaskConfigs {
		s.addTask(config, len(chosen.TaskConfigs) > 1)
	}
	if chosen.Steps > 0 {
		delete(s, "epochs") // It keeps its default, which has no effect.
	} else if chosen.StepLimit > 0 {
		s["epochs"] = "at most " + s["epochs"]
	}
	if chosen.Shots == 0 {
		s["shots"] = allShots
	}

	// The seed is what a row averages over, and a sweep lets any one run score the untuned model.
	delete(s, "seed")
	delete(s, "skip_untuned")

	// These tell releases apart. Where they change the examples, the digests differ too.
	delete(s, "format")
	delete(s, "reading")
	delete(s, "auto_metric") // It has no effect on a run that was evaluated.

	// An input is identified by its contents. The model names a section, and the scored rows a column.
	for _, name := range []string{"model", "val_data", "eval_split", "task_configs", "initial_adapter"} {
		delete(s, name)
	}
	s["model_digest"] = fmt.Sprintf("%.12s", spec.ModelDigest)
	s.addInput(names, "data", trainingFile(chosen), cmp.Or(spec.PoolDigest, spec.TrainDigest))
	s.addInput(names, "tokenizer", chosen.Tokenizer, spec.TokenizerDigest)
	if initial := chosen.InitialAdapter; initial != nil {
		s.addInput(names, "init", initial.Name, initial.Digest)
	}

	s["extended_from"] = strings.Trim(fmt.Sprint(r.ExtendedFrom), "[]")

	// The device is a choice too, because it changes the result.
	s["numerics"] = r.Numerics
	if r.MixedFrom > 0 {
		s["numerics"] += " and others"
	}
	return s
}

const allShots = "all"

// addInput sets the name and the digest of an input. path may be empty.
func (s settings) addInput(names fileNames, setting, path, digest string) {
	if _, known := names[digest]; !known && path != "" {
		names[digest] = filepath.Base(path)
	}
	s[setting] = ""
	if path != "" {
		s[setting] = names[digest]
	}
	s[setting+"_digest"] = fmt.Sprintf("%.12s", digest)
}

// trainingFile returns the path of a job's training file, or else of its directory.
func trainingFile(s job.Settings) string {
	if len(s.TaskConfigs) == 1 {
		return filepath.Join(s.Data, s.TaskConfigs[0].Files["train"])
	}
	return s.Data
}

// addTask adds the fields of a task config. If qualified is set, their names start with the task's.
func (s settings) addTask(config dataset.TaskConfig, qualified bool) {
	prefix := ""
	if qualified {
		prefix = config.Name + "."
	}
	config.Name = ""   // The setting "task" has it.
	config.Files = nil // The digests identify them.
	s.addFields(prefix, reflect.ValueOf(config))

	// The targets are what users vary. The digest tells labels apart that differ in anything else.
	if len(config.Labels) > 0 {
		var targets []string
		for _, label := range config.Labels {
			targets = append(targets, cmp.Or(label.Target, label.Data))
		}
		s[prefix+"labels_digest"] = ids.Sum([]byte(s[prefix+"labels"])).Short()
		s[prefix+"labels"] = valueText(reflect.ValueOf(strings.Join(targets, "/")))
	}
}

// addFields adds the exported fields of a struct, including those that it embeds.
func (s settings) addFields(prefix string, fields reflect.Value) {
	for _, field := range reflect.VisibleFields(fields.Type()) {
		if field.IsExported() && !field.Anonymous {
			s[prefix+snakeCase(field.Name)] = valueText(fields.FieldByIndex(field.Index))
		}
	}
}

var wordBoundary = regexp.MustCompile(`([a-z0-9])([A-Z])`)

func snakeCase(name string) string {
	name = strings.ReplaceAll(name, "LoRA", "Lora")
	return strings.ToLower(wordBoundary.ReplaceAllString(name, "${1}_$2"))
}

// longestValue is the number of characters that a table shows of a value.
const longestValue = 60

// valueText formats a value for one line of a table. Different values have different texts.
func valueText(value reflect.Value) string {
	text := fmt.Sprint(value)
	switch value.Kind() {
	case reflect.Slice, reflect.Map, reflect.Pointer:
		encoded, _ := json.Marshal(value.Interface()) // The value was decoded from JSON.
		text = strings.TrimPrefix(string(encoded), "null")
	}

	if strings.ContainsFunc(text, unicode.IsControl) {
		text = strconv.Quote(text)
	}
	if len([]rune(text)) > longestValue {
		return fmt.Sprintf("%.*s… (%s)", longestValue, text, ids.Sum([]byte(text)).Short())
	}
	return text
}

// causes lists the settings on which the defaults of others depend, so that a row is named
// "optimizer = muon" and not by the rate that follows from it.
var causes = []string{
	"recipe", "task", "shots", "init", "data", "head", "init_text", "prompt_layers", "prompt_length", "bottleneck",
	"lora_rank", "optimizer", "lr", "batch_size", "steps", "epochs", "extended_from", "eval_every", "patience",
}

// settingNames returns the names of the cells' settings. The causes are first, and the digests last,
// because they say the least.
func settingNames(cells []*cell) []string {
	all := settings{}
	for _, c := range cells {
		maps.Copy(all, c.settings)
	}

	place := func(name string) int {
		if strings.HasSuffix(name, "_digest") {
			return math.MaxInt
		}
		return placeIn(causes, name)
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b string) int {
		return cmp.Or(cmp.Compare(place(a), place(b)), cmp.Compare(a, b))
	})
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
