package commands

import (
	"cmp"
	"context"
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/objective"
)

type previewOptions struct {
	dataFlags
	show int

	checkedTraining bool // checkedTraining is set if the chat template has accepted all training examples.
}

// measuredExamples is the maximum sample size for length statistics.
const measuredExamples = 10000

func dataPreviewCommand() *cli.Command {
	f := previewOptions{show: 3}
	s := &f.settings
	cmd := cli.NewCommand("dpt data preview", "--task TASK [--data DIR] [--model MODEL] [job flags]",
		"Show the first training examples as text and tokens. Then report each split's token lengths, truncation "+
			"rate, label distribution, duplicates and overlap with the training split. The template and lengths "+
			"are those that training would use with the same flags.")
	cmd.Short = "Show examples, token lengths and label counts"
	cmd.Common = []string{
		"data", "text-column", "label-column", "target-column", "task", "model", "max-source-length",
		"max-target-length", "examples",
	}
	cmd.Examples = []cli.Example{{Command: "dpt data preview --task reviews/reviews.toml --model ./t5-base"}}
	cmd.Group("Preview").Int(&f.show, "examples", "show the first `N` examples", cli.AtLeast(0))

	jobFlags := flags.BindJob(cmd)
	jobFlags.OnlyReads = true
	cmd.Run = func(ctx context.Context, std cli.IO) (err error) {
		logger := cli.DefaultLog().Logger(std.Err)
		resolved, err := jobFlags.Resolve(ctx, logger, std.Err)
		if err != nil {
			return err
		}
		f.settings = resolved.Settings
		if err := flags.FindJobData(ctx, s, logger, std.Err); err != nil {
			return err
		}

		if s.Data == "" {
			logger.Warn("no data specified; showing the embedded toy sentences, which are not SuperGLUE")
		}
		if err := f.load(cmd); err != nil {
			return err
		}

		s.Model, err = flags.FindModel(ctx, s.Model, logger, std.Err)
		if err != nil {
			return err
		}

		tok, err := f.fitTokenizer()
		if err != nil {
			return err
		}

		for _, task := range f.tasks {
			if err := f.preview(ctx, task, tok, logger, std.Out); err != nil {
				return err
			}
		}
		return nil
	}

	return cmd
}

// fitTokenizer returns the job's tokenizer, and fits the default lengths to the data as the job would.
func (f *previewOptions) fitTokenizer() (tok tokenizer.Tokenizer, err error) {
	s := &f.settings
	if !s.FitSourceLength && !s.FitTargetLength {
		if tok, err = flags.OpenTokenizer(s.Tokenizer, s.Model); err != nil || !tokenizer.DecoderOnly(tok) {
			return tok, err
		}
	}

	f.checkedTraining = s.Shots == 0
	tok, *s, err = job.Tokenization(*s, slog.New(slog.DiscardHandler))
	return tok, fault.Permanent(err)
}

// preview writes the examples and statistics of one task.
func (f *previewOptions) preview(
	ctx context.Context, task dataset.Task, tok tokenizer.Tokenizer, log *slog.Logger, w io.Writer,
) error {
	var trained []uint64 // See previewSummary.inputs.
	kind := f.settings.Objective(task)
	template := cmp.Or(dataset.Template(f.settings.Template), dataset.DPT)
	enc := objective.Encoder{Tokenizer: tok}
	whole := objective.New(kind, enc, task, template)
	enc = f.settings.Encoder(tok, tokenizer.MaxLength(tok))

	truncated := objective.New(kind, enc, task, template)
	for _, name := range splitNames {
		split, files, err := f.examples(task, name, log)
		trainingReads := name == "train" || name == cmp.Or(f.settings.EvalSplit, "val") && f.settings.EvalEvery >= 0
		if err != nil && (trainingReads || fault.IsIO(err)) {
			return job.AdviseChoice(err, name)
		}

		if split == nil || err != nil {
			problem := "not found"
			if err != nil {
				problem = "not read: " + flags.NameInError(err).Error()
			}
			if _, err := fmt.Fprintf(w, "%s %s: %s\n", task.Title(), name, problem); err != nil {
				return err
			}
			continue
		}

		isChecked := name == "train" && f.checkedTraining
		if !isChecked && (task.Conversational() || tokenizer.DecoderOnly(tok)) {
			for i := range split.Len() {
				if _, err := enc.Check(split.At(i)); err != nil {
					return fmt.Errorf("%s: %w", split.At(i).Location, err)
				}
			}
		}

		if trained == nil { // Only the first split's examples are shown.
			for i := range min(f.show, split.Len()) {
				if _, err := io.WriteString(w, formatExample(split.At(i), truncated, tok)); err != nil {
					return err
				}
			}
		}

		s := previewSummary{
			maxSource: f.settings.MaxSourceLength, maxTarget: f.settings.MaxTargetLength,
			labels: map[int]int{}, inputs: make([]uint64, 0, split.Len()),
		}
		stride := (split.Len()-1)/measuredExamples + 1
		for i := range split.Len() {
			if i%1024 == 0 && ctx.Err() != nil {
				return context.Cause(ctx)
			}
			e := split.At(i)
			if e.HasEmptyInput() {
				s.emptyInputs = append(s.emptyInputs, e.Location)
			}
			s.count(e, task.Classes(template, e))
			if i%stride == 0 {
				source := whole.Source(e)
				s.sources = append(s.sources, len(source.IDs))
				if source.Unknown {
					s.unknown = append(s.unknown, e.Location)
				}
				if e.Answers != nil && tokenizer.Unwritable(tok, e.Target) != nil {
					s.unwritable = append(s.unwritable, e.Location)
				}
				if target := whole.Target(e); target.Text != "" {
					s.targets = append(s.targets, len(target.IDs))
				}
			}
		}

		s.compareInputs(trained)
		if name == "train" {
			trained = s.inputs
		} else if trained == nil {
			trained = []uint64{}
		}
		if _, err := fmt.Fprintf(w, "%s %s: %s\n  file           %s\n%s\n", task.Title(), name,
			format.Count(split.Len(), "example"), dataset.DescribeFiles(files), s.text(task)); err != nil {
			return err
		}
	}

	return nil
}

// formatExample renders an example's text, its tokens and any truncated part.
func formatExample(e dataset.Example, o objective.Objective, tok tokenizer.Tokenizer) string {
	var b strings.Builder
	fmt.Fprintf(&b, "example %s\n", e.ID)
	write := func(name, text string, t objective.Tokens) {
		fmt.Fprintf(&b, "  %s  %s\n", name, text)
		if t.Text != "" {
			fmt.Fprintf(&b, "  tokens  %s\n", tokenList(tok, t.IDs))
		}
		if n := len(tokenizer.Windows(t.IDs)); n > 1 {
			fmt.Fprintf(&b, "  windows %d\n", n)
		}
		if n := len(t.Removed); n > 0 {
			total := n + tokenizer.CountTokens(t.IDs)
			fmt.Fprintf(&b, "  truncated %d of %d tokens: %s\n", n, total, tok.Decode(t.Removed))
		}
	}

	write("source", e.Source, o.Source(e))
	write("target", e.Target, o.Target(e))
	b.WriteByte('\n')
	return b.String()
}

// tokenList formats the first token IDs with their text.
func tokenList(tok tokenizer.Tokenizer, ids []int32) string {
	const limit = 12
	ids = slices.Concat(tokenizer.Windows(ids)...)
	var parts []string
	for _, id := range ids[:min(limit, len(ids))] {
		parts = append(parts, fmt.Sprintf("%d %q", id, tok.Decode([]int32{id})))
	}

	if rest := len(ids) - limit; rest > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", rest))
	}
	return strings.Join(parts, ", ")
}

// previewSummary accumulates the statistics of a split.
type previewSummary struct {
	maxSource, maxTarget   int
	sources, targets       []int       // Lengths are in tokens.
	labels                 map[int]int // labels counts the examples per class.
	inputs                 []uint64    // inputs holds half of each dataset.CopyKey, which is enough for statistics.
	duplicates, leaked     int
	examples, emptyTargets int

	unknown, unwritable, emptyInputs []string // These hold the locations of examples.
}

func (s *previewSummary) count(e dataset.Example, classes []int32) {
	key := dataset.CopyKey(e.Source)
	s.inputs = append(s.inputs, binary.LittleEndian.Uint64(key[:]))

	s.examples++
	if e.HasEmptyTarget() {
		s.emptyTargets++
	}

	for _, class := range classes {
		if class >= 0 {
			s.labels[int(class)]++
		}
	}
}

// compareInputs sorts the inputs, and counts those that repeat or are among the sorted ones of training.
func (s *previewSummary) compareInputs(trained []uint64) {
	slices.Sort(s.inputs)
	for i, input := range s.inputs {
		if i > 0 && input == s.inputs[i-1] {
			s.duplicates++
		}
		if _, found := slices.BinarySearch(trained, input); found {
			s.leaked++
		}
	}
}

func (s *previewSummary) text(task dataset.Task) string {
	var b strings.Builder
	fmt.Fprintf(&b, "  source tokens  %s\n", describeLengths(s.sources, s.maxSource))
	if len(s.targets) > 0 {
		fmt.Fprintf(&b, "  target tokens  %s\n", describeLengths(s.targets, s.maxTarget))
	}
	if s.emptyTargets > 0 {
		share := 100 * float64(s.emptyTargets) / float64(s.examples)
		fmt.Fprintf(&b, "  empty targets  %d (%.1f%%)\n", s.emptyTargets, share)
	}

	if names := task.LabelNames(); len(names) > 0 && len(s.labels) > 0 {
		total := 0
		for _, k := range s.labels {
			total += k
		}
		for i, name := range names {
			names[i] = fmt.Sprintf("%s %d (%.1f%%)", name, s.labels[i], 100*float64(s.labels[i])/float64(total))
		}
		fmt.Fprintf(&b, "  labels         %s\n", strings.Join(names, ", "))
	}

	locate := func(heading, kind string, locations []string) {
		if locations != nil {
			fmt.Fprintf(&b, "  %-15s%s, first at %s\n", heading, format.Count(len(locations), kind), locations[0])
		}
	}
	locate("empty inputs", "source", s.emptyInputs)
	locate("unknown tokens", "source", s.unknown)
	locate("unwritable", "target", s.unwritable)

	if s.duplicates > 0 {
		fmt.Fprintf(&b, "  duplicates     %s seen earlier in the split\n", format.Count(s.duplicates, "source"))
	}
	if s.leaked > 0 {
		fmt.Fprintf(&b, "  overlap        %s also in the training split\n", format.Count(s.leaked, "source"))
	}

	return b.String()
}

// describeLengths summarizes token counts and the fraction that exceeds limit.
func describeLengths(all []int, limit int) string {
	all = slices.Clone(all)
	slices.Sort(all)
	truncated := 0
	for _, n := range all {
		if n > limit {
			truncated++
		}
	}

	quantile := func(share float64) int { return all[int(share*float64(len(all)-1))] }
	text := fmt.Sprintf("median %d, 95%% up to %d, longest %d", quantile(0.5), quantile(0.95), all[len(all)-1])
	if truncated > 0 {
		text += fmt.Sprintf("; %.1f%% are truncated to %d", 100*float64(truncated)/float64(len(all)), limit)
	}
	return text
}
