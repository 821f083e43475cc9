package benchcmd

import (
	"context"
	"fmt"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/sampler"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/objective"
)

type benchDataFlags struct {
	benchFlags
	tasks     []string
	data      string
	template  string
	tokenizer string
	seed      uint64
	batches   int
	maxSource int
	maxTarget int
}

func dataCommand() *cli.Command {
	f := benchDataFlags{
		tasks: dataset.Tasks(), template: string(dataset.DPT), batches: 2, maxSource: 256, maxTarget: 128, seed: 1,
	}
	cmd := cli.NewCommand("dpt bench data", "--data DIR --tokenizer FILE [--task TASK,...]",
		"Benchmark training steps with the sequence lengths of real examples, using the same number of batches "+
			"from each task.")
	cmd.Short = "Benchmark steps on real examples"
	cmd.Common = []string{
		"model", "task", "data", "batch", "micro-batch", "method", "gpu", "dtype", "threads", "json",
	}
	cmd.Examples = []cli.Example{{
		Command: "dpt bench data --shape t5-base --data ./superglue --tokenizer spiece.model --task boolq,copa",
	}}
	f.bindModel(cmd)

	g := cmd.Group("Data")
	g.Strings(&f.tasks, "task", "sample batches from "+
		"`TASK,...`: "+strings.Join(dataset.Tasks(), ", "), func(v string) error {
		if _, err := dataset.Lookup(v); err != nil {
			return fmt.Errorf("want one of %s", strings.Join(dataset.Tasks(), ", "))
		}
		return nil
	}).DefaultText("all of them")

	g.String(&f.data, "data", "read data from `DIR`, with one subdirectory per task as in SuperGLUE", cli.ExistingDir).
		DefaultText("the embedded data set")
	g.Choice(&f.template, "template", "select the template that formats examples",
		string(dataset.DPT), string(dataset.T5))
	models.BindTokenizer(g, &f.tokenizer).DefaultText("the model's")
	g.Int(&f.batches, "batches", "sample `N` batches from each task's training split", cli.AtLeast(1))
	g.Uint64(&f.seed, "seed", "seed the sampling of examples")
	g = cmd.Group("Lengths")
	g.Int(&f.maxSource, "source-length", "truncate sources to `N` tokens, including </s>", cli.AtLeast(1))
	g.Int(&f.maxTarget, "target-length", "truncate targets to `N` tokens, including </s>", cli.AtLeast(1))
	f.bindMeasurement(cmd)

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(ctx, cmd, std); err != nil {
			return err
		}
		if f.Model == "" && f.Shape != embeddedShape && f.tokenizer == "" {
			return cmd.Usagef("--tokenizer is missing; --shape %s has no tokenizer, so pass --tokenizer FILE|DIR|byte",
				f.Shape)
		}

		tok, err := models.OpenTokenizer(f.tokenizer, f.Model)
		if err != nil {
			return err
		}

		batches, err := f.load(tok)
		if err != nil {
			return err
		}

		b, err := f.open(std)
		if err != nil {
			return err
		}
		defer func() { _ = b.Close() }()

		if tok.VocabSize() > b.VocabSize() {
			return fmt.Errorf("tokenizer: %d ids, want at most %d, the vocab_size of model %s",
				tok.VocabSize(), b.VocabSize(), b.Name())
		}

		what := fmt.Sprintf("%s of up to %d examples from %s, %d prompt tokens",
			format.Count(len(batches), "batch"), f.batch, strings.Join(f.tasks, ", "), f.Adapter.VirtualTokens())
		return f.run(ctx, b, what, batches, std.Out)
	}

	return cmd
}

// load samples the batches of every task.
func (f *benchDataFlags) load(tok tokenizer.Tokenizer) ([][]model.Pair, error) {
	fsys, err := dataset.OpenDir(f.data)
	if err != nil {
		return nil, err
	}

	var batches [][]model.Pair
	for _, name := range f.tasks {
		task, err := dataset.Lookup(name)
		if err != nil {
			return nil, err
		}

		train, err := dataset.LoadTraining(fsys, task, dataset.Template(f.template))
		if err != nil {
			return nil, err
		}

		order, err := sampler.New(train.Len(), f.batch, f.batch, f.seed)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", task.Name(), err)
		}

		for t := range f.batches {
			_, micro := order.Step(int64(t))
			var pairs []model.Pair
			for _, i := range micro[0] {
				pairs = append(pairs, f.pair(tok, train.At(i)))
			}
			batches = append(batches, pairs)
		}
	}

	return batches, nil
}

func (f *benchDataFlags) pair(tok tokenizer.Tokenizer, e dataset.Example) model.Pair {
	enc := objective.Encoder{Tokenizer: tok, MaxSource: f.maxSource}
	p := model.Pair{Source: enc.Source(e).IDs, Target: enc.Output(e.Target, f.maxTarget).IDs}
	for f.padded() && len(p.Source) < f.maxSource {
		p.Source = append(p.Source, tok.PadID())
	}
	return p
}
