package terminal

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
)

// Summary is a finished job, and what the command that prints it knows in addition.
type Summary struct {
	outputs.Outcome
	// Dir holds the job's outputs. It is empty if they are not on this machine.
	Dir string
	// Typed holds the settings with the paths that the user typed, or is nil.
	Typed *job.Settings
	// Elapsed is the wall time of the command if that has run the job, and otherwise 0.
	Elapsed time.Duration
}

// summaryFields is the summary in JSON.
type summaryFields struct {
	Steps           int64           `json:"steps"`
	Toy             bool            `json:"toy,omitempty"`        // Toy is set for the embedded model or data.
	ShareRead       float64         `json:"share_read,omitempty"` // See job.Spec.ShareRead.
	StoppedEarly    string          `json:"stopped_early,omitempty"`
	TrainLossBefore float64         `json:"train_loss_first_epoch,omitempty"` // This is omitted for a single epoch.
	TrainLossAfter  float64         `json:"train_loss_last_epoch"`
	EvalSplit       string          `json:"eval_split,omitempty"`
	EvalOverlap     int             `json:"eval_seen_in_training,omitempty"`
	EvalBefore      json.RawMessage `json:"eval_before,omitempty"`
	EvalAfter       json.RawMessage `json:"eval_after,omitempty"`
	EvalMajority    json.RawMessage `json:"eval_majority,omitempty"`
	EvalUntuned     json.RawMessage `json:"eval_untuned,omitempty"`
	EvalFinal       json.RawMessage `json:"eval_final,omitempty"`
	EvalSampled     []string        `json:"eval_sampled,omitempty"` // EvalSampled names the scores from a sample.
	AtLimit         int             `json:"outputs_at_limit,omitempty"`
	Unwritable      string          `json:"unwritable_characters,omitempty"`
	AdapterStep     int64           `json:"adapter_step"`
	AdapterFile     string          `json:"adapter_file,omitempty"`
	Adapter         string          `json:"adapter,omitempty"` // Adapter is the PEFT directory.
	Model           string          `json:"model,omitempty"`   // Model is set for full fine-tuning.
	StateDigest     string          `json:"state_digest"`
	Seconds         float64         `json:"seconds"` // Seconds is Report.Elapsed, or else the job's time.
	outputs.Traffic

	Survived outputs.Survived `json:"survived,omitzero"`
}

func (r *Summary) fields() summaryFields {
	f := summaryFields{
		Steps:          r.Step,
		Toy:            r.Spec.Model == "" || r.Settings != nil && r.Settings.Data == "",
		StoppedEarly:   r.StoppedEarly,
		TrainLossAfter: r.LastEpochLoss,
		EvalUntuned:    r.Untuned,
		EvalOverlap:    r.EvalOverlap,
		AdapterStep:    r.AdapterStep,
		StateDigest:    r.StateDigest,
		Seconds:        cmp.Or(r.Elapsed.Seconds(), r.Seconds),
		Traffic:        r.Traffic,
		Survived:       r.Survived,
	}

	if share, known := r.Spec.ShareRead(ids.Step(r.Step)); known {
		f.ShareRead = share
	}
	analysis, _ := bestAnalysis(&r.Outcome)
	f.AtLimit = analysis.AtLimit
	if u := job.FindUnwritable(job.ParseNotices(r.Notices)); u != nil {
		f.Unwritable = u.Characters
	}
	if r.Epochs > 1 {
		f.TrainLossBefore = r.FirstEpochLoss
	}
	switch {
	case r.Dir == "":
	case r.Spec.FineTunes():
		f.Model = filepath.Join(r.Dir, "model")
	default:
		f.AdapterFile = filepath.Join(r.Dir, adapter.FileName)
		f.Adapter = filepath.Join(r.Dir, "adapter")
	}

	metricsOf := func(name string, e outputs.EvalLine) json.RawMessage {
		if e.Sampled {
			f.EvalSampled = append(f.EvalSampled, name)
		}
		return e.Metrics
	}
	for i, e := range r.Evaluations {
		if e.Step == 0 {
			f.EvalBefore = metricsOf("eval_before", e)
		}
		if int64(e.Step) == r.AdapterStep {
			f.EvalAfter = metricsOf("eval_after", e)
		}
		if i == len(r.Evaluations)-1 {
			f.EvalFinal = metricsOf("eval_final", e)
		}
		f.EvalSplit = e.Split
		f.EvalMajority = r.Majority
	}
	if r.Spec.MaxEvalSamples > 0 {
		f.EvalSampled = append(f.EvalSampled, "eval_majority", "eval_untuned")
	}
	return f
}

// Write prints the job's metrics, its output paths and suggested next commands.
func (r *Summary) Write(w io.Writer, asJSON bool) error {
	sum := r.fields()
	if asJSON {
		return json.NewEncoder(w).Encode(sum)
	}

	var b strings.Builder
	if r.StoppedEarly != "" {
		fmt.Fprintf(&b, "The job %s.\n", r.StoppedEarly)
	}
	if r.Spec.OnlyFitsHead() {
		fmt.Fprintf(&b, "Done: fitted the head to %s.\n", format.Count(r.Spec.FitExamples(), "example"))
	} else {
		fmt.Fprintf(&b, "Done: step %d, epoch %.0f.\n", r.Step, math.Ceil(r.Spec.EpochsAt(ids.Step(r.Step))))
		if text := jobview.ShareRead(r.Spec, ids.Step(r.Step)); text != "" {
			fmt.Fprintln(&b, text)
		}
	}
	if failures := describeFailures(r.Survived); failures != "" {
		fmt.Fprintf(&b, "Survived %s.\n", failures)
	}
	if r.Epochs > 1 {
		fmt.Fprintf(&b, "Mean training loss per token: %.4f in the first epoch, %.4f in the last.\n",
			r.FirstEpochLoss, r.LastEpochLoss)
	} else if r.Epochs == 1 {
		fmt.Fprintf(&b, "Mean training loss per token: %.4f.\n", r.LastEpochLoss)
	}

	if err := writeScores(&b, &r.Outcome); err != nil {
		return err
	}
	if sum.Toy {
		fmt.Fprintln(&b, jobview.ToyNote)
	}
	r.writeContinuation(&b)

	fmt.Fprintf(&b, "Time:    %s\n", r.describeTime())
	if traffic := r.Traffic; traffic != (outputs.Traffic{}) {
		fmt.Fprintf(&b, "Traffic: %s of gradients between workers, %s of states to the coordinator\n",
			format.Bytes(traffic.AllReduceBytes), format.Bytes(traffic.UploadBytes))
	}
	if sum.Model != "" {
		fmt.Fprintf(&b, "Model:   %s (for Transformers)\n", sum.Model)
	} else if sum.Adapter != "" {
		fmt.Fprintln(&b, "Adapter:", sum.AdapterFile)
		fmt.Fprintf(&b, "Python:  %s (for from_pretrained; see its README.md)\n", sum.Adapter)
	}

	fmt.Fprintf(&b, "Digest:  %.12s (of the final trainer state)\n", r.StateDigest)
	if r.Dir != "" {
		fmt.Fprintf(&b, "Details: %s\n", filepath.Join(r.Dir, "{job.json,metrics.jsonl,eval.jsonl,events.jsonl}"))
		b.WriteString("Next:\n")
		for _, command := range r.nextCommands(sum) {
			b.WriteString("  " + command + "\n")
		}
	}

	_, err := io.WriteString(cli.Escaped(w), cli.Fit(w, b.String()))
	return err
}

// describeFailures returns a list such as "2 lost workers, 1 leader change", or "" if there were none.
func describeFailures(s outputs.Survived) string {
	var parts []string
	add := func(count int, noun string) {
		if count > 0 {
			parts = append(parts, format.Count(count, noun))
		}
	}
	add(s.LostWorkers, "lost worker")
	add(s.Stragglers, "straggler")
	add(s.LostReplicas, "lost replica")
	add(s.LeaderChanges, "leader change")
	add(s.Restarts, "restart")

	text := strings.Join(parts, ", ")
	if s.Truncated && text != "" {
		return "at least " + text
	}
	return text
}

// writeContinuation tells how to train longer if the last evaluation beat all earlier ones.
func (r *Summary) writeContinuation(w io.Writer) {
	score := func(e outputs.EvalLine) float64 {
		if e.Sample != nil {
			return e.Sample.Score
		}
		return e.Score
	}

	n := len(r.Evaluations)
	if n < 2 || r.AdapterStep != int64(r.Evaluations[n-1].Step) || r.Spec.OnlyFitsHead() {
		return
	}
	last := score(r.Evaluations[n-1])
	asGood := func(e outputs.EvalLine) bool { return score(e) >= last }
	var metrics dataset.Metrics
	_ = json.Unmarshal(r.Evaluations[n-1].Metrics, &metrics) // The table has just read them.
	isPerfect := last >= jobview.PerfectScore || jobview.IsExact(metrics)
	if isPerfect || slices.ContainsFunc(r.Evaluations[:n-1], asGood) {
		return
	}

	steps := fmt.Sprint(2 * r.Step)
	trend := "score was still rising"
	if r.Spec.MetricForBest == job.MetricLoss {
		trend = "validation loss was still falling"
	}
	fmt.Fprintf(w, "The %s. To train longer, ", trend)
	if r.Settings == nil { // Another machine has the job's state.
		fmt.Fprintf(w, "run dpt resume with --steps %s on the coordinator's machine.\n", steps)
		return
	}
	if r.Flags["peers"] != "" {
		fmt.Fprintf(w, "run dpt resume with --steps %s on each replica's directory.\n", steps)
		return
	}
	fmt.Fprintf(w, "run:\n  %s\n", format.ShellJoin([]string{cli.Program("dpt"), "resume", r.Dir, "--steps", steps}))
}

// describeTime breaks down the job's duration into training, evaluation and overhead.
func (r *Summary) describeTime() string {
	count := len(r.Evaluations)
	var evaluations float64
	for _, e := range r.Evaluations {
		evaluations += e.Seconds
	}
	steps := r.Seconds - evaluations
	if e := r.UntunedEvaluation; e != nil {
		count++
		evaluations += e.Seconds
	}

	text := fmt.Sprintf("%s in %s", format.Duration(steps), describeSteps(&r.Outcome))
	if r.TokensPerSecond > 0 {
		text += fmt.Sprintf(" (%.0f tokens/s)", r.TokensPerSecond)
	}
	if len(r.Evaluations) > 0 {
		text += fmt.Sprintf(", %s in %s", format.Duration(evaluations), format.Count(count, "evaluation"))
	}

	rest := r.Elapsed.Seconds() - steps - evaluations
	switch {
	case r.Elapsed == 0:
		return text
	case rest < 0: // The job was resumed.
		return text + ", earlier runs included"
	}
	return fmt.Sprintf("%s: %s, %s loading and waiting",
		format.Duration(r.Elapsed.Seconds()), text, format.Duration(rest))
}

// describeSteps counts the job's steps by kind, as in "the fit and 59 steps".
func describeSteps(res *outputs.Outcome) string {
	steps := res.Step
	switch {
	case res.Spec.FitExamples() == 0:
		return format.Count(steps, "step")
	case steps == 1:
		return "the fit"
	}
	return "the fit and " + format.Count(steps-1, "step")
}

// nextCommands suggests commands that use the result.
func (r *Summary) nextCommands(sum summaryFields) []string {
	dpt := cli.Program("dpt")
	run := r.Dir
	if r.Typed == nil && r.Settings == nil { // The job's data is on another machine.
		return []string{format.ShellJoin([]string{dpt, "predict", run}), format.ShellJoin([]string{dpt, "serve", run})}
	}

	s := *cmp.Or(r.Typed, r.Settings)
	flag := func(name, value string) []string {
		if value == "" {
			return nil
		}
		return []string{name, value}
	}

	tokenizer := flag("--tokenizer", s.Tokenizer)
	split := cmp.Or(sum.EvalSplit, "train")
	holdsOut := slices.ContainsFunc(s.TaskConfigs, func(d dataset.TaskConfig) bool { return d.Holdout })
	if sum.EvalSplit == "" && holdsOut { // The job has neither evaluated nor trained on these rows.
		split = "val"
	}
	list := [][]string{
		slices.Concat([]string{dpt, "eval", run}, tokenizer, flag("--split", split)),
		slices.Concat([]string{dpt, "predict", run}, tokenizer), // It prompts for the input.
		slices.Concat([]string{dpt, "serve", run}, tokenizer),
	}

	if r.Settings != nil && hasLabeledTest(*r.Settings) {
		list[0] = slices.Concat([]string{dpt, "eval", run}, tokenizer, flag("--split", "test"))
	} else if split == job.CrossValidation { // Every example has been trained on.
		list[0] = slices.Concat([]string{dpt, "eval", run}, tokenizer, flag("--data", "TEST_FILE"))
	}

	commands := make([]string, len(list))
	for i, words := range list {
		commands[i] = format.ShellJoin(words)
	}
	return commands
}

// hasLabeledTest reports whether the job's data has a test split that can be scored. Those of the
// built-in tasks have no labels.
func hasLabeledTest(s job.Settings) bool {
	tasks, err := job.ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil || s.Data == "" {
		return false
	}

	lacksTest := func(task dataset.Task) bool {
		fsys, task, err := s.OpenSplit(task, "test")
		if err != nil || task.Embedded() {
			return true
		}
		split, err := dataset.Load(fsys, task, "test", dataset.Template(s.Template))
		return err != nil || !split.Labeled
	}
	return !slices.ContainsFunc(tasks, lacksTest)
}

// describeSplit names a split, with its files if they are on this machine. s may be nil.
func describeSplit(s *job.Settings, split string) string {
	if s == nil || s.Data == "" {
		return split
	}
	files := s.FilesOf(split)
	if files == nil {
		return split
	}
	return split + " in " + dataset.DescribeFiles(files)
}
