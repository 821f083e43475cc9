// Package jobflags binds job settings to flags for the commands that start jobs.
package jobflags

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/optim"
)

// seeDryRun describes a default that depends on too much to state in a line.
const seeDryRun = "depends on the method and recipe; see --dry-run"

// Flags holds the flags that are bound to a request for a job.
type Flags struct {
	// Continued is passed to [resolver.Loader].
	Continued func(task string) *job.Settings

	cmd     *cli.Command
	request resolver.Request
	groups  []*cli.Group
	columns columnFlags
	// optionals copy the flags whose zero value is a valid choice to the request, if they were set.
	optionals []func()
}

// Bind binds all job flags.
func Bind(cmd *cli.Command) *Flags {
	f := &Flags{cmd: cmd}
	s := &f.request
	defaults := job.PaperSettings()

	g := f.group("Job")
	g.String(&s.Model, "model", "train an adapter for "+models.Usage+
		"; without one, SuperGLUE tasks use an embedded tiny T5").
		DefaultText("a sentence encoder if you pass --label-column").Alias("model-name-or-path")
	f.bindData(g)
	g.String(&s.Task, "task", "train on a SuperGLUE `TASK` or a task config FILE.toml; the built-in tasks are "+
		strings.Join(dataset.Tasks(), ", ")+" and "+dataset.Pairs+" (source and target columns); a comma-separated "+
		"list trains one adapter on a mixture", CheckTasks).
		DefaultText("the task that the column flags describe, or rte without them")
	g.Choice(&s.Mixture, "mixture",
		"sample multiple tasks in proportion to their sizes, or equally",
		job.Mixtures...).DefaultText("proportional")
	g.Int(&s.MixtureLimit, "mixture-limit", "cap each task's size at `K` examples when weighting a "+
		"proportional mixture",
		notZero).DefaultText("262144")
	if !cmd.Has("shots") { // That of a sweep takes a list.
		g.Int(&s.Shots, "shots",
			"train on `K` randomly sampled examples (the paper uses 8, 16 and 32); 0 uses all")
	}
	g.Uint64(optional(f, "seed", &s.Seed, defaults.Seed), "seed", "seed the initialization and the data order")

	f.bindColumns()

	g = f.group("Prompt")
	g.Choice(&s.Method, "method", methodHelp(), adapter.MethodChoices()...).
		DefaultText("dpt for a T5 on SuperGLUE, or else usually per-layer-dpt; see --dry-run")
	g.Int(&s.PromptLength, "prompt-length", "train a prompt of `N` vectors (c in the paper); recipe standard has "+
		"32 vectors, but 20 for dpt on a T5 and for any input prompt on SuperGLUE, and 4 for a classifier; "+
		"recipe paper has 100", notZero).Alias("num-virtual-tokens").DefaultText(seeDryRun)
	g.Choice(&s.PromptLayers, "prompt-layers", "prepend DPT's prompt to the source (input), or give each attention "+
		"sublayer of the decoder, or all of them, its own prompt of extra keys and values", adapter.PromptLayers...).
		DefaultText("input for dpt, or all for per-layer-dpt")
	g.Int(&s.Bottleneck, "bottleneck", bottleneckHelp(), notZero).DefaultText(seeDryRun)
	g.Choice(&s.InitFrom, "init-from", "initialize from a normal distribution (gaussian), from U(-0.5, 0.5) as in "+
		"the paper's code (uniform), from embeddings of the 5,000 most frequent tokens (vocabulary), or from label "+
		"embeddings followed by such tokens (labels)", adapter.InitFroms...).
		DefaultText("dpt vocabulary in recipe standard and uniform in paper, or else " + initFromDefault())
	g.Float(&s.InitStd, "init-std", "set the standard deviation of Gaussian initialization", notZero).
		DefaultText(fmt.Sprint(defaults.InitStd))
	g.String(&s.InitText, "init-text", "initialize from the token embeddings of `TEXT`, repeated to the prompt length",
		cli.NotEmpty).DefaultText("--init-from")
	g.String(&s.Init, "init", "initialize from `RUN`: a run directory or an adapter, whose model, method, sizes, "+
		"optimizer and rate become the defaults; it is the result unless training improves on it").
		DefaultText("--init-from")

	g = f.group("LoRA")
	g.Int(&s.LoRARank, "lora-r", "set the rank of the updates", notZero).
		DefaultText("8").Alias("lora-rank")
	g.Float(&s.LoRAAlpha, "lora-alpha", "scale the updates by this value divided by the rank", notZero).
		DefaultText("the rank")
	g.String(&s.LoRATargets, "target-modules", "adapt all-linear or the comma-separated `MODULES`, named as in "+
		"Transformers: q,v in T5, query,value in BERT, and q_proj,v_proj in Llama and Qwen", cli.NotEmpty).
		DefaultText("all-linear for a classifier or a T5 outside SuperGLUE, or else those two").
		Alias("lora-target-modules")

	g = f.group("Head")
	g.Choice(&s.Head, "head", "choose how the model predicts a label: linear adds a classifier to the encoder, and "+
		"lm scores the label's text with the decoder", job.Heads...).
		DefaultText("lm for SuperGLUE and recipe paper, and otherwise auto")
	g.Float(&s.HeadLR, "head-lr", "set the peak learning rate of a linear head", notZero).
		DefaultText("0.005, or 0.0001 for an encoder")
	g.Choice(&s.ClassWeights, "class-weights", "weight the loss of a linear head by inverse class frequency (balanced)",
		adapter.ClassWeightings...).DefaultText("none")
	f.bindTraining()
	return f
}

// notZero rejects a zero that a request would take for an omitted flag. Ranges are checked only by
// job.Settings.Validate, which also covers the Go API.
func notZero[T int | float64](value T) error {
	if value == 0 {
		return errors.New("want a positive number")
	}
	return nil
}

func (f *Flags) group(title string) *cli.Group {
	g := f.cmd.Group(title)
	f.groups = append(f.groups, g)
	return g
}

// optional returns the variable for the flag with the given name, which starts at the default that
// the help shows. If the flag is set, choice points to the variable in the request.
func optional[T any](f *Flags, name string, choice **T, shownDefault T) *T {
	variable := new(shownDefault)
	f.optionals = append(f.optionals, func() {
		if f.cmd.Changed(name) {
			*choice = variable
		}
	})
	return variable
}

func (f *Flags) bindData(g *cli.Group) {
	s := &f.request
	g.String(&s.Tokenizer, "tokenizer", "load the tokenizer from `FILE` or a directory").DefaultText("the model's")
	g.String(&s.Data, "data", "train on `PATH`: a CSV, JSON or Parquet file, a directory, or a dataset on the hub; "+
		"a directory holds the splits, or one subdirectory per task; without it, a task config uses its own "+
		"directory, and the embedded model uses toy data").AcceptURLs(hub.DataPrefix)
	g.String(&s.ValData, "val-data", "validate on the file or directory `PATH`", cli.NotEmpty).
		DefaultText("part of --data")
	g.String(&s.Template, "template", "format examples with template `NAME`: dpt, paper, t5, record for wsc, or "+
		"one from the task config", cli.NotEmpty).
		DefaultText("t5, or paper for that recipe, if the task has it, or else dpt")
	flags.BindSourcePrefix(g, optional(f, "source-prefix", &s.SourcePrefix, "")).
		DefaultText(`"query: " for E5, and otherwise none`)
}

func (f *Flags) bindTraining() {
	s := &f.request
	defaults := job.PaperSettings()

	g := f.group("Training")
	recipe := "standard, or demo for the embedded model or data"
	if f.cmd.Has("preset") {
		recipe = "paper if a preset trains T5 on SuperGLUE, and otherwise as in dpt train"
	}
	g.Choice(&s.Recipe, "recipe", "choose the defaults: standard scales training to the data, and paper uses the "+
		"authors' settings; explicit flags take precedence, and --dry-run lists every value", resolver.Recipes...).
		DefaultText(recipe)
	g.Int(&s.Epochs, "epochs", "train for `N` epochs", notZero).Alias("num-train-epochs").
		DefaultText("usually 10, within 200 to 10,000 steps, or 100 with recipe paper")
	g.Int64(&s.Steps, "steps", "train for `N` optimizer steps; 0 uses --epochs").
		Alias("max-steps").DefaultText("as many as --epochs needs")
	g.Int(&s.BatchSize, "batch-size", "set the global batch size; it is shared by all workers", notZero).
		DefaultText("16, or 32 for ReCoRD and most encoder jobs")
	g.Int(&s.MicroBatch, "micro-batch", "assign work in units of `N` examples, at most --batch-size",
		notZero).DefaultText("the fewest that do not slow down one worker, or 8 for ft")
	g.Bool(optional(f, "group-by-length", &s.GroupByLength, false), "group-by-length",
		"batch examples of similar length together, so that workers finish a step at the same time").
		DefaultText("true for recipe standard")
	g.Bool(optional(f, "exact-gradients", &s.ExactGradients, false), "exact-gradients",
		"sum the gradients of per-layer prompts and LoRA without rounding them, which sends up to ten times as much").
		DefaultText("true for recipe paper")
	g.Choice(&s.Optimizer, "optimizer", "update with AdamW (adamw), or orthogonalize the momentum of the low-rank "+
		"factors of DPT and LoRA (muon)", optim.Optimizers...).
		DefaultText("muon for per-layer-dpt and for dpt on a decoder-only model, but adamw for other jobs, " +
			"for a T5 with a linear head and for recipe paper")
	g.Float(optional(f, "lr", &s.LR, 0), "lr", "set the peak learning rate").
		Alias("learning-rate").
		DefaultText(seeDryRun)
	g.Float(optional(f, "warmup", &s.Warmup, defaults.Warmup), "warmup", "warm up for this fraction of the steps, "+
		"or this many steps if above 1; the rate then decays linearly to 0").Alias("warmup-ratio")
	g.Float(optional(f, "weight-decay", &s.WeightDecay, defaults.WeightDecay), "weight-decay",
		"set the decoupled weight decay")
	g.Float(optional(f, "max-grad-norm", &s.MaxGradNorm, defaults.MaxGradNorm), "max-grad-norm",
		"clip the global gradient norm; 0 disables clipping").
		DefaultText("1, or 0.01 for dpt with AdamW on a T5 outside SuperGLUE")
	g.Int(&s.MaxSourceLength, "max-source-length", "truncate sources to `N` tokens; </s> counts, but not the prompt; "+
		"an encoder reads a source beyond its own maximum length in windows",
		notZero).
		DefaultText("512 or what the data needs, or 256 with recipe paper")
	g.Int(&s.MaxTargetLength, "max-target-length", "truncate targets and generated outputs to `N` tokens",
		notZero).
		DefaultText("what the data needs, or 128 with recipe paper")

	for name, advice := range hints {
		if !f.cmd.Has(name) {
			f.cmd.Hint(name, advice)
		}
	}

	g = f.group("Evaluation")
	g.Int64(optional(f, "eval-every", &s.EvalEvery, 0), "eval-every",
		"evaluate every `N` steps; 0 evaluates every epoch and -1 never").Alias("eval-steps").
		DefaultText("up to 10 times per job, or every epoch with recipe paper")
	g.Choice(&s.EvalSplit, "eval-split", "evaluate and select the best adapter on `SPLIT`: val or train",
		"val", "validation", "train").DefaultText("val, if present")
	g.Int(&s.MaxEvalSamples, "max-eval-samples",
		"evaluate a fixed, stratified sample of `N` examples per task; 0 means all").
		DefaultText("all")
	flags.BindMetrics(g, &s.Metrics).DefaultText("the task's")
	g.String(&s.MetricForBest, "metric-for-best", "select the best step by `METRIC`: a metric of the task, first "+
		"(the task's first metric), mean or loss", cli.NotEmpty).
		DefaultText("first, or mean for a linear head and recipe demo").Alias("metric-for-best-model")
	g.Bool(optional(f, "eval-first", &s.EvalFirst, false), "eval-first", "also evaluate before the first step").
		DefaultText("true with --init and for recipe demo")
	g.Int(optional(f, "patience", &s.Patience, 0), "patience", "stop after `N` consecutive evaluations without "+
		"improvement; 0 disables early stopping; does not change the learning rate schedule").
		DefaultText("2 or 3 if recipe standard chooses the length, or else 0")
}

// FindData replaces a dataset and an initial adapter on the hub with their local paths, downloading them
// if necessary.
func FindData(ctx context.Context, s *job.Settings, log *slog.Logger, w io.Writer) (err error) {
	s.Data, err = models.FindData(ctx, s.Data, s.TaskNames(), log, w)
	if err == nil && hub.IsRemote(s.Init) {
		s.Init, err = models.FindRun(ctx, s.Init, w)
	}
	return err
}

// FindFiles is like FindData, but also finds the model.
func FindFiles(ctx context.Context, s *job.Settings, log *slog.Logger, w io.Writer) (err error) {
	if err := FindData(ctx, s, log, w); err != nil {
		return err
	}
	s.Model, err = models.Find(ctx, s.Model, log, w)
	return err
}

// Names returns the names of all job flags.
func (f *Flags) Names() (names []string) {
	for _, g := range f.groups {
		names = append(names, g.Names()...)
	}
	return names
}
