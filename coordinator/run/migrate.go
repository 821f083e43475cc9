package run

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/prompt"
)

// This file turns the runs of every release into today's value. A migration is never deleted, and
// cmd/internal/commands/upgrade_test.go resumes an archive of runs from each release.
//
//	Release       Settings.Format   Format of the state
//	0.8           8                 6, which is 7 without some fields; see package replica
//	0.9 to 0.11   9                 7
//	0.12          10                7
//	0.13          11                8
//	0.14          12                8
//
// A run keeps the format with which it started, so a migration must leave its own result unchanged.

// oldestFormat is that of the first release.
const oldestFormat = 8

// ErrOtherFormat rejects a run that a later release, or a build before the first one, has written.
var ErrOtherFormat = errors.New("another version of dpt wrote them; continue with that version, or start a new " +
	"run from the old run's adapter in another directory")

// CheckFormat returns an [ErrOtherFormat] if this version can only show the run's results.
func (r *Run) CheckFormat() error {
	switch s := r.Settings; {
	case s == nil:
		return fmt.Errorf("its job.json has no settings: %w", ErrOtherFormat)
	case s.Format < oldestFormat || s.Format > job.CurrentFormat:
		return fmt.Errorf("got settings in format %d, want %d to %d: %w",
			s.Format, oldestFormat, job.CurrentFormat, ErrOtherFormat)
	}
	return r.unknownSetting
}

// Upgraded reports whether the run has come from another release than the given version, which may be empty.
func (r *Run) Upgraded(version string) bool {
	if r == nil || r.CheckFormat() != nil {
		return false
	}
	return r.Settings.Format != job.CurrentFormat || version != "" && r.Version != "" && r.Version != version
}

// CheckReading returns an error if the release that resolved the settings read their files wrongly. No
// migration keeps such a reading, so that job cannot continue.
func CheckReading(s job.Settings) error {
	if s.Format > 10 || s.Data == "" {
		return nil
	}
	if cause, _ := s.Misreading(); cause != "" { // Loading the job reports an unreadable file.
		return errors.New(cause)
	}
	return nil
}

// migrate completes a run that has been decoded from data.
func (r *Run) migrate(data []byte) {
	if r.CheckFormat() != nil {
		return
	}

	// A setting that only a later release knows might affect the result.
	var raw struct{ Request json.RawMessage }
	_ = json.Unmarshal(data, &raw) // It has just been decoded.
	if err := setting.UnmarshalJSON(raw.Request, new(job.Settings)); err != nil {
		r.unknownSetting = fmt.Errorf("got settings with %w: %w", err, ErrOtherFormat)
	}

	s := r.Settings
	if s.Format == 8 {
		s.Reading.HoldsOutEachClass = true
	}
	if s.Format == 8 || strings.HasPrefix(r.Version, "0.9.") { // 0.10 changed these without a new format.
		s.Reading.IgnoresMatchedSplits = true
		s.Reading.WidensFloat32 = true
	}
	if s.Format <= 10 && s.TaskConfigs != nil {
		s.Reading.ValidatesOnDefaultName = true
		s.Reading.IgnoresDoubtfulColumn = true
	}
	if s.Format <= 11 && s.Data != "" {
		s.Reading.RanksFiles = true
	}
	if a := s.InitialAdapter; a != nil && a.Task != nil && a.Task.HasQueryPrefix && s.Task == dataset.Custom {
		a.Task.Source = "query: {text}"
	}
	if s.Format <= 9 && r.Choices == nil {
		r.deriveChoices()
	}
}

// Until 0.11, a run recorded the values of its job flags among the other flags, but not which of them the
// user had set. These are the job flags of those releases.
var (
	// fixedDefaults holds the value that a flag had in every job that omitted it.
	fixedDefaults = map[string]string{
		"tokenizer": "", "data": "", "val-data": "", "task": "rte", "shots": "0", "seed": "42", "init": "",
		"mixture": "proportional", "mixture-limit": "262144", "init-text": "", "init-std": "1", "class-weights": "",
		"text-column": "", "label-column": "", "target-column": "", "messages-column": "", "target-list": "",
		"columns": "", "delimiter": "", "quoting": "", "quote": "", "encoding": "",
		"steps": "0", "warmup": "0.1", "weight-decay": "1e-05",
		"eval-every": "0", "eval-split": "", "max-eval-samples": "0", "metrics": "", "patience": "0",
	}
	// computedDefaults lists the flags whose default depended on the job and on the release.
	computedDefaults = []string{
		"model", "recipe", "template", "source-prefix", "method", "prompt-length", "prompt-layers", "bottleneck",
		"init-from", "lora-r", "lora-alpha", "target-modules", "head", "head-lr", "epochs", "batch-size",
		"micro-batch", "group-by-length", "exact-gradients", "optimizer", "lr", "max-grad-norm",
		"max-source-length", "max-target-length", "metric-for-best", "eval-first",
	}
)

// deriveChoices moves the job flags of a run of 0.11 or earlier to its choices. A value that may have been
// a default is only a possible choice. A command that omits such a choice therefore continues the run,
// which is the side on which no step is lost.
func (r *Run) deriveChoices() {
	choices := Choices{}
	possible := map[string][]string{}
	for name, value := range r.Flags {
		fixed, isFixed := fixedDefaults[name]
		if !isFixed && !slices.Contains(computedDefaults, name) {
			continue
		}
		if value == "" || isFixed && value == fixed || r.mayBeDefault(name, value) {
			possible[name] = r.spellings(name, value)
		} else {
			choices[name] = value
		}
	}
	if len(choices)+len(possible) == 0 {
		return // A Go program has started the run.
	}

	for name := range r.Flags {
		if choices[name] != "" || possible[name] != nil {
			delete(r.Flags, name)
		}
	}
	if r.Flags[Overwrite] == "true" {
		choices[Overwrite] = "true"
	}

	// These rules applied only if the flag was omitted, although it was recorded as 0.
	if r.Settings.AutoStop {
		delete(possible, "patience")
	}
	if r.Settings.EvalCount > 0 {
		delete(possible, "eval-every")
	}
	r.Choices = choices
	r.PossibleChoices = possible
}

// mayBeDefault reports whether the run's release may have computed the value of a flag.
func (r *Run) mayBeDefault(name, value string) bool {
	s := r.Settings
	// A sweep recorded only its choices. dpt resume then added the other flags, without resolving them.
	wasResumed := r.Flags["credentials"] != ""
	if r.Flags["template"] == "" || r.Flags["recipe"] == "" || !wasResumed {
		isUnset := value == "0" || value == "false" || name == "max-grad-norm" && value == "1"
		return wasResumed && (isUnset || name == "epochs")
	}

	switch name {
	case "data": // A task config supplied its own directory.
		return r.Flags["task"] != "" && s.TaskConfigs != nil
	case "model":
		return s.Init != "" || r.Flags["label-column"] != "" && hub.IsName(s.Model)
	case "method":
		return s.Init != "" || s.Method == prompt.DPT || s.Method == adapter.MethodHead
	case "mixture-limit":
		return value == "0"
	case "recipe":
		return value != "paper"
	}
	return slices.Contains(computedDefaults, name)
}

// spellings returns what the user may have typed for a recorded value.
func (r *Run) spellings(name, value string) []string {
	switch {
	case name == "head":
		return []string{value, job.HeadAuto}
	case name == "method" && value == prompt.DPT && r.Settings.PerLayer(): // 0.11 introduced the second name.
		return []string{value, adapter.PerLayerDPT}
	}
	return []string{value}
}
