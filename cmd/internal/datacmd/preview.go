package datacmd

import (
	"context"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
)

// previewFlags are the flags of dpt data preview.
type previewFlags struct {
	dataFlags
	model, tokenizer     string
	show                 int
	maxSource, maxTarget int
}

// measuredExamples bounds the examples of a split that are tokenized for its lengths.
const measuredExamples = 10000

func previewCommand() *cli.Command {
	defaults := job.DefaultSettings()
	f := previewFlags{show: 3, maxSource: defaults.MaxSourceLength, maxTarget: defaults.MaxTargetLength}
	cmd := cli.NewCommand("dpt data preview", "--task TASK [--data DIR] [--model MODEL]",
		"Shows the first examples of the training data as the model reads them, and what is cut; then, of every "+
			"split, the lengths, the balance of the labels, and sources that come up twice or in training too.")
	cmd.Short = "Show examples, token lengths and label counts"
	cmd.Examples = []cli.Example{{Command: "dpt data preview --task reviews/reviews.toml --model ./t5-base"}}
	f.bind(cmd)
	g := cmd.Group("Model")
	g.String(&f.model, "model", "whose tokenizer is used, "+models.Usage, models.Check).
		DefaultText("the embedded tiny T5")
	models.BindTokenizer(g, &f.tokenizer).DefaultText("the model's")
	g = cmd.Group("Examples")
	g.Int(&f.show, "examples", "show the first `N`", cli.AtLeast(0))
	g.Int(&f.maxSource, "max-source-length", "source tokens that training keeps, including </s>", cli.AtLeast(1))
	g.Int(&f.maxTarget, "max-target-length", "target tokens that training keeps, including </s>", cli.AtLeast(1))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.open(cmd); err != nil {
			return err
		}
		var err error
		logger := cli.DefaultLog().Logger(std.Err)
		if f.model, err = models.Find(ctx, f.model, logger, std.Err); err != nil {
			return err
		}
		tok, err := models.OpenTokenizer(f.tokenizer, f.model)
		if err != nil {
			return err
		}
		for _, task := range f.tasks {
			if err := f.preview(ctx, task, tok, std.Out); err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

// preview writes what there is to say about a task.
func (f *previewFlags) preview(ctx context.Context, task dataset.Task, tok tokenizer.Tokenizer, w io.Writer) error {
	var trained map[uint64]bool
	seed := maphash.MakeSeed()
	for _, name := range splitNames {
		split, err := f.examples(task, name)
		if err != nil {
			return err
		}
		if split == nil {
			if _, err := fmt.Fprintf(w, "%s %s: there is none\n", task.Title(), name); err != nil {
				return err
			}
			continue
		}
		if trained == nil { // the first split that there is
			for i := range min(f.show, split.Len()) {
				if _, err := io.WriteString(w, f.shown(split.At(i), tok)); err != nil {
					return err
				}
			}
		}
		s := summary{maxSource: f.maxSource, maxTarget: f.maxTarget, trained: trained,
			labels: map[int]int{}, seen: map[uint64]bool{}}
		stride := (split.Len()-1)/measuredExamples + 1
		for i := range split.Len() {
			if i%1024 == 0 && ctx.Err() != nil {
				return context.Cause(ctx)
			}
			e := split.At(i)
			s.count(e, maphash.String(seed, e.Source))
			if i%stride == 0 {
				s.sources = append(s.sources, len(models.Encode(tok, e.Source, 0)))
				s.targets = append(s.targets, len(models.Encode(tok, e.Target, 0)))
			}
		}
		if name == "train" {
			trained = s.seen
		} else if trained == nil {
			trained = map[uint64]bool{}
		}
		if _, err := fmt.Fprintf(w, "%s %s: %s\n%s\n", task.Title(), name,
			format.Count(split.Len(), "example"), s.text(task)); err != nil {
			return err
		}
	}
	return nil
}

// shown is an example as text and tokens, with what is cut of it.
func (f *previewFlags) shown(e dataset.Example, tok tokenizer.Tokenizer) string {
	var b strings.Builder
	fmt.Fprintf(&b, "example %s\n", e.ID)
	for _, text := range []struct {
		name, text string
		most       int
	}{{"source", e.Source, f.maxSource}, {"target", e.Target, f.maxTarget}} {
		ids := models.Encode(tok, text.text, 0)
		fmt.Fprintf(&b, "  %s  %s\n  tokens  %s\n", text.name, text.text, tokenList(tok, ids))
		if cut := len(ids) - text.most; cut > 0 {
			fmt.Fprintf(&b, "  cut     %d of %d tokens: %s\n", cut, len(ids), tok.Decode(ids[text.most-1:]))
		}
	}
	b.WriteByte('\n')
	return b.String()
}

// tokenList lists the first tokens with what each stands for.
func tokenList(tok tokenizer.Tokenizer, ids []int32) string {
	const most = 12
	var parts []string
	for _, id := range ids[:min(most, len(ids))] {
		parts = append(parts, fmt.Sprintf("%d %q", id, tok.Decode([]int32{id})))
	}
	if rest := len(ids) - most; rest > 0 {
		parts = append(parts, fmt.Sprintf("and %d more", rest))
	}
	return strings.Join(parts, ", ")
}

// summary is what a preview says about a split.
type summary struct {
	maxSource, maxTarget int
	sources, targets     []int           // lengths in tokens
	labels               map[int]int     // how often each class comes up
	seen, trained        map[uint64]bool // the split's sources, and those of training, by their hashes
	repeated, known      int             // sources that are in the split before, or in training
}

func (s *summary) count(e dataset.Example, source uint64) {
	if s.seen[source] {
		s.repeated++
	}
	if s.trained[source] {
		s.known++
	}
	s.seen[source] = true
	if e.Label >= 0 {
		s.labels[e.Label]++
	}
}

func (s *summary) text(task dataset.Task) string {
	var b strings.Builder
	fmt.Fprintf(&b, "  source tokens  %s\n", lengths(s.sources, s.maxSource))
	if slices.Max(s.targets) > 1 { // more than </s>
		fmt.Fprintf(&b, "  target tokens  %s\n", lengths(s.targets, s.maxTarget))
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
	if s.repeated > 0 {
		fmt.Fprintf(&b, "  repeated       %s earlier in the split\n", format.Count(s.repeated, "source is"))
	}
	if s.known > 0 {
		fmt.Fprintf(&b, "  known          %s in the training split too\n", format.Count(s.known, "source is"))
	}
	return b.String()
}

// lengths describes numbers of tokens, and how many are cut at most.
func lengths(all []int, most int) string {
	all = slices.Clone(all)
	slices.Sort(all)
	cut := 0
	for _, n := range all {
		if n > most {
			cut++
		}
	}
	at := func(share float64) int { return all[int(share*float64(len(all)-1))] }
	text := fmt.Sprintf("median %d, 95%% up to %d, longest %d", at(0.5), at(0.95), all[len(all)-1])
	if cut > 0 {
		text += fmt.Sprintf("; %.1f%% are cut to %d", 100*float64(cut)/float64(len(all)), most)
	}
	return text
}
