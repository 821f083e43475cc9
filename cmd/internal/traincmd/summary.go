package traincmd

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
)

// Summary is the job result that is printed with --log-format json.
type Summary struct {
	Steps           int64             `json:"steps"`
	Toy             bool              `json:"toy,omitempty"`        // Toy is set for the embedded model or data.
	ShareRead       float64           `json:"share_read,omitempty"` // See job.Spec.ShareRead.
	StoppedEarly    string            `json:"stopped_early,omitempty"`
	TrainLossBefore float64           `json:"train_loss_first_epoch,omitempty"` // This is omitted for a single epoch.
	TrainLossAfter  float64           `json:"train_loss_last_epoch"`
	EvalSplit       string            `json:"eval_split,omitempty"`
	EvalBefore      json.RawMessage   `json:"eval_before,omitempty"`
	EvalAfter       json.RawMessage   `json:"eval_after,omitempty"`
	EvalMajority    *dataset.Baseline `json:"eval_majority,omitempty"`
	EvalUntuned     json.RawMessage   `json:"eval_untuned,omitempty"`
	EvalFinal       json.RawMessage   `json:"eval_final,omitempty"`
	AdapterStep     int64             `json:"adapter_step"`
	AdapterFile     string            `json:"adapter_file,omitempty"`
	Adapter         string            `json:"adapter,omitempty"` // Adapter is the PEFT directory.
	Model           string            `json:"model,omitempty"`   // Model is set for full fine-tuning.
	StateDigest     string            `json:"state_digest"`
	Seconds         float64           `json:"seconds"` // Seconds is this process's wall time.
}

// summarize prints a job's metrics, output paths and suggested next commands. elapsed is this
// process's wall time.
func summarize(w io.Writer, s job.Settings, res *coordinator.Result, elapsed time.Duration, asJSON bool) error {
	first, last := res.Epochs[0], res.Epochs[len(res.Epochs)-1]
	sum := Summary{
		Steps:          int64(res.Steps),
		Toy:            s.Model == "" || s.Data == "",
		StoppedEarly:   res.StoppedEarly,
		TrainLossAfter: last.Mean(),
		AdapterStep:    int64(res.AdapterStep),
		AdapterFile:    filepath.Join(res.Out, adapter.FileName),
		Adapter:        filepath.Join(res.Out, "adapter"),
		StateDigest:    res.StateDigest.String(),
		Seconds:        elapsed.Seconds(),
	}

	if share, known := res.Spec.ShareRead(res.Steps); known {
		sum.ShareRead = share
	}
	if len(res.Epochs) > 1 {
		sum.TrainLossBefore = first.Mean()
	}
	if s.FineTunes() {
		sum.AdapterFile = ""
		sum.Adapter = ""
		sum.Model = filepath.Join(res.Out, "model")
	}

	for _, e := range res.Evaluations {
		if e.Step == 0 {
			sum.EvalBefore = e.Metrics
		}
		if e.Step == res.AdapterStep {
			sum.EvalAfter = e.Metrics
		}
		sum.EvalSplit = e.Split
		sum.EvalFinal = e.Metrics
		sum.EvalMajority = res.Majority
	}

	if res.Untuned != nil {
		sum.EvalUntuned = res.Untuned.Metrics
	}
	if asJSON {
		return json.NewEncoder(w).Encode(sum)
	}

	var b strings.Builder
	if res.AlreadyDone {
		b.WriteString("This job had already finished; its outputs were rewritten. Use a different --out to start " +
			"a new job.\n")
	}
	if res.StoppedEarly != "" {
		fmt.Fprintf(&b, "The job %s.\n", res.StoppedEarly)
	}

	if res.Spec.OnlyFitsHead() {
		fmt.Fprintf(&b, "Done: fitted the head to %s.\n", format.Count(res.Spec.FitExamples(), "example"))
	} else {
		fmt.Fprintf(&b, "Done: step %d, epoch %d.\n", res.Steps, len(res.Epochs))
		if text := jobview.ShareRead(res.Spec, res.Steps); text != "" {
			fmt.Fprintln(&b, text)
		}
	}
	if len(res.Epochs) > 1 {
		fmt.Fprintf(&b, "Mean training loss: %.4f in the first epoch, %.4f in the last.\n", first.Mean(), last.Mean())
	} else {
		fmt.Fprintf(&b, "Mean training loss: %.4f.\n", last.Mean())
	}

	if err := writeScores(&b, res); err != nil {
		return err
	}
	if sum.Toy {
		fmt.Fprintln(&b, jobview.ToyNote)
	}
	writeContinuation(&b, res)

	fmt.Fprintf(&b, "Time:    %s\n", describeTime(res, elapsed))
	if sum.Model != "" {
		fmt.Fprintf(&b, "Model:   %s (for Transformers)\n", sum.Model)
	} else {
		writeAdapter(&b, sum)
	}

	fmt.Fprintf(&b, "Digest:  %s (of the final trainer state)\n", res.StateDigest.Short())
	fmt.Fprintf(&b, "Details: %s\n", filepath.Join(res.Out, "{job.json,metrics.jsonl,eval.jsonl}"))
	b.WriteString("Next:\n")
	for _, command := range nextCommands(s, res.Out, sum) {
		b.WriteString("  " + command + "\n")
	}

	_, err := io.WriteString(w, cli.Fit(w, b.String()))
	return err
}

// writeContinuation tells how to train longer if the last evaluation beat all earlier ones.
func writeContinuation(w io.Writer, res *coordinator.Result) {
	n := len(res.Evaluations)
	if n < 2 {
		return
	}
	last := res.Evaluations[n-1].Selection().Score
	if last >= jobview.PerfectScore {
		return
	}
	for _, e := range res.Evaluations[:n-1] {
		if e.Selection().Score >= last {
			return
		}
	}

	steps := fmt.Sprint(2 * res.Steps)
	fmt.Fprint(w, "The score was still rising. To train longer, ")
	if f, _ := outputs.ReadJobFile(res.Out); f != nil && f.Request == nil { // Replicas cannot extend a job.
		fmt.Fprintf(w, "repeat the command with --steps %s and a new --out.\n", steps)
		return
	}
	if _, err := readResumable(res.Out); err != nil {
		fmt.Fprintf(w, "repeat the command with --resume --steps %s.\n", steps)
		return
	}
	dpt := cli.Program("dpt")
	fmt.Fprintf(w, "run:\n  %s\n", cli.ShellJoin([]string{dpt, "resume", res.Out, "--steps", steps}))
}

// describeTime breaks down the job's duration into training, evaluation and overhead.
func describeTime(res *coordinator.Result, elapsed time.Duration) string {
	all := res.Evaluations
	if res.Untuned != nil {
		all = append(slices.Clone(all), *res.Untuned)
	}
	var evaluations float64
	for _, e := range all {
		evaluations += e.Seconds
	}
	steps := res.Seconds - evaluations
	text := fmt.Sprintf("%s in %s", format.Duration(steps), describeSteps(res))

	// Estimate the throughput from a sample of the recorded steps.
	lines, err := outputs.Steps(res.Out, 0, int64(res.Steps), 10_000)
	var tokens, seconds float64
	for _, l := range lines {
		tokens += l.TokensPerSec * l.Seconds
		seconds += l.Seconds
	}

	if err == nil && seconds > 0 {
		text += fmt.Sprintf(" (%.0f tokens/s)", tokens/seconds)
	}
	if len(res.Evaluations) > 0 {
		text += fmt.Sprintf(", %s in %s", format.Duration(evaluations),
			format.Count(len(all), "evaluation"))
	}

	rest := elapsed.Seconds() - res.Seconds
	if rest < 0 { // The job was resumed.
		return text + ", earlier runs included"
	}

	return fmt.Sprintf("%s: %s, %s loading and waiting",
		format.Duration(elapsed.Seconds()), text, format.Duration(rest))
}

// describeSteps counts the job's steps by kind, as in "the fit and 59 steps".
func describeSteps(res *coordinator.Result) string {
	steps := int64(res.Steps)
	switch {
	case res.Spec.FitExamples() == 0:
		return format.Count(steps, "step")
	case steps == 1:
		return "the fit"
	}
	return "the fit and " + format.Count(steps-1, "step")
}

// writeAdapter prints the paths of the adapter, and tells how it runs elsewhere.
func writeAdapter(w io.Writer, sum Summary) {
	fmt.Fprintln(w, "Adapter:", sum.AdapterFile)
	fmt.Fprintf(w, "Python:  %s (for from_pretrained; see its README.md)\n", sum.Adapter)
}

// nextCommands suggests commands that use the result.
func nextCommands(s job.Settings, run string, sum Summary) []string {
	dpt := cli.Program("dpt")
	flag := func(name, value string) []string {
		if value == "" {
			return nil
		}
		return []string{name, value}
	}

	data := flag("--data", s.Data)
	tokenizer := flag("--tokenizer", s.Tokenizer)
	split := cmp.Or(sum.EvalSplit, "train")
	list := [][]string{
		slices.Concat([]string{dpt, "eval", run}, tokenizer, splitFlags(s, split)),
		slices.Concat([]string{dpt, "predict", run, inputPlaceholder(s)}, tokenizer),
		slices.Concat([]string{dpt, "serve", run}, tokenizer),
	}

	if split == job.CrossValidation { // Every example has been trained on.
		list[0] = slices.Concat([]string{dpt, "eval", run}, tokenizer, flag("--data", "TEST_FILE"))
	}

	if task := otherTask(s); task != "" {
		model := flag("--model", cmp.Or(sum.Model, hub.NameOf(s.Model)))
		list = append(list, slices.Concat([]string{dpt, "train", "--task", task}, model, tokenizer, data,
			initFlags(s, sum)))
	}

	commands := make([]string, len(list))
	for i, words := range list {
		commands[i] = cli.ShellJoin(words)
	}
	return commands
}

// inputPlaceholder names the input of dpt predict, which is a file if the task has several fields.
func inputPlaceholder(s job.Settings) string {
	if tasks, err := job.ParseTasks(s.Task, s.TaskConfigs...); err == nil {
		if fields, _ := tasks[0].Fields(dataset.Template(s.Template)); len(fields) > 1 {
			return "FILE"
		}
	}
	return "TEXT"
}

// splitFlags returns the flags with which dpt eval reads a split. They include any file that the
// task config names, because adapters do not record file names.
func splitFlags(s job.Settings, split string) []string {
	if s.ValData != "" {
		return []string{"--data", s.ValData}
	}

	data := s.Data
	for _, d := range s.TaskConfigs {
		file := d.Files[split]
		train := d.Files["train"]
		if d.Holdout {
			file = train
		}
		path := filepath.Join(s.Data, file)
		if d.Name == s.Task && cli.ExistingFile(path) == nil {
			data = path
			if file != train && dataset.SplitOfFile(filepath.Base(file)) != split {
				return []string{"--data", data}
			}
		}
	}

	if data == "" {
		return []string{"--split", split}
	}
	return []string{"--data", data, "--split", split}
}

// initFlags returns the flags that initialize from the trained prompt, if the method supports it.
func initFlags(s job.Settings, sum Summary) []string {
	if !s.TransfersPrompt() {
		return nil
	}
	return []string{"--init", sum.AdapterFile}
}

// otherTask returns a built-in task in the job's data to transfer the result to, or "".
func otherTask(s job.Settings) string {
	name := "cb"
	if s.Task == name {
		name = "rte"
	}
	if s.Data != "" && cli.ExistingDir(filepath.Join(s.Data, strings.ToUpper(name))) != nil {
		return ""
	}
	return name
}
