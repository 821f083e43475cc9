package resolver

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/optim"
)

// Setting declares a field of a [Request]. The flags, variables and config keys of every command that
// starts a job are bound from it, and so is the reference of the command line.
type Setting struct {
	Name    string // Name is also that of the setting in errors, in an [Origin] and in a stored run.
	Field   any    // Field points to the field.
	Help    string // Help starts with a verb. Back quotes mark the name of the value.
	Default string // Default describes what [Resolve] does without a choice.
	Alias   string // Alias is another name, usually that of Transformers or PEFT.

	Values []string // Values, if not nil, lists the valid choices.
	// NotZero rejects a choice of zero or of an empty text, which the request would take for no choice.
	// Ranges are checked only by job.Settings.Validate, which also covers the Go API.
	NotZero   bool
	URLPrefix string // URLPrefix begins the URLs that a path may be.
}

// Group lists the settings under one heading.
type Group struct {
	Title    string
	Settings []Setting
}

// Declare returns the settings of r, apart from Columns and TaskConfigs, which define a task.
func (r *Request) Declare() []Group {
	return []Group{
		{"Job", r.jobSettings()},
		{"Prompt", r.promptSettings()},
		{"LoRA", r.loraSettings()},
		{"Head", r.headSettings()},
		{"Training", r.trainingSettings()},
		{"Evaluation", r.evaluationSettings()},
	}
}

// seeDryRun describes a default that depends on too much to state in a line.
const seeDryRun = "depends on the method and recipe; see --dry-run"

func (r *Request) jobSettings() []Setting {
	return []Setting{{
		Name: "model", Field: &r.Model, Alias: "model-name-or-path",
		Help: "train an adapter for `MODEL`: a Transformers directory or a Hugging Face Hub name; a name looks like " +
			"google-t5/t5-small[@REVISION]; embedded is a toy T5",
		Default: "a sentence encoder with --label-column, or embedded without data",
	}, {
		Name: "tokenizer", Field: &r.Tokenizer,
		Help:    "load the tokenizer from `FILE` or a directory",
		Default: "the model's",
	}, {
		Name: "data", Field: &r.Data, URLPrefix: hub.DataPrefix,
		Help: "train on `PATH`: a CSV, JSON or Parquet file, a directory, or a dataset on the hub; a directory holds " +
			"the splits, or one subdirectory per task; without it, a task config uses its own directory, and the " +
			"embedded model uses toy data",
	}, {
		Name: "val-data", Field: &r.ValData, NotZero: true,
		Help:    "validate on the file or directory `PATH`",
		Default: "part of --data",
	}, {
		Name: "template", Field: &r.Template, NotZero: true,
		Help:    "format examples with template `NAME`: dpt, paper, t5, record for wsc, or one from the task config",
		Default: "t5, or paper for that recipe, if the task has it, or else dpt",
	}, {
		Name: "source-prefix", Field: &r.SourcePrefix,
		Help:    "put `TEXT` before every source, as in \"summarize: \"",
		Default: `"query: " for E5, and otherwise none`,
	}, {
		Name: "task", Field: &r.Task,
		Help: "train on a SuperGLUE `TASK` or a task config FILE.toml; the built-in tasks are " +
			strings.Join(dataset.Tasks(), ", ") + " and " + dataset.Pairs + " (source and target columns); a " +
			"comma-separated list trains one adapter on a mixture",
		Default: "the task that the column flags describe, or rte without them",
	}, {
		Name: "mixture", Field: &r.Mixture, Values: job.Mixtures,
		Help:    "sample multiple tasks in proportion to their sizes, or equally",
		Default: job.MixProportional,
	}, {
		Name: "mixture-limit", Field: &r.MixtureLimit, NotZero: true,
		Help:    "cap each task's size at `K` examples when weighting a proportional mixture",
		Default: fmt.Sprint(job.DefaultMixtureLimit),
	}, {
		Name: "shots", Field: &r.Shots,
		Help: "train on `K` randomly sampled examples (the paper uses 8, 16 and 32); 0 uses all",
	}, {
		Name: "seed", Field: &r.Seed,
		Help:    "seed the initialization and the data order",
		Default: fmt.Sprint(job.PaperSettings().Seed),
	}}
}

func (r *Request) promptSettings() []Setting {
	return []Setting{{
		Name: "method", Field: &r.Method, Values: adapter.MethodChoices(),
		Help:    methodHelp(),
		Default: "dpt for a T5 on SuperGLUE, or else usually per-layer-dpt; see --dry-run",
	}, {
		Name: "prompt-length", Field: &r.PromptLength, NotZero: true, Alias: "num-virtual-tokens",
		Help: "train a prompt of `N` vectors (c in the paper); recipe standard has 32 vectors, but 20 for dpt on a " +
			"T5 and for any input prompt on SuperGLUE, and 4 for a classifier; recipe paper has 100",
		Default: seeDryRun,
	}, {
		Name: "prompt-layers", Field: &r.PromptLayers, Values: adapter.PromptLayers,
		Help: "prepend DPT's prompt to the source (input), or give each attention sublayer of the decoder, or all " +
			"of them, its own prompt of extra keys and values",
		Default: "input for dpt, or all for per-layer-dpt",
	}, {
		Name: "bottleneck", Field: &r.Bottleneck, NotZero: true,
		Help:    bottleneckHelp(),
		Default: seeDryRun,
	}, {
		Name: "init-from", Field: &r.InitFrom, Values: adapter.InitFroms,
		Help: "initialize from a normal distribution (gaussian), from U(-0.5, 0.5) as in the paper's code (uniform), " +
			"from embeddings of the 5,000 most frequent tokens (vocabulary), or from label embeddings followed by " +
			"such tokens (labels)",
		Default: "dpt vocabulary in recipe standard and uniform in paper, or else " + initFromDefault(),
	}, {
		Name: "init-std", Field: &r.InitStd, NotZero: true,
		Help:    "set the standard deviation of Gaussian initialization",
		Default: fmt.Sprint(job.PaperSettings().InitStd),
	}, {
		Name: "init-text", Field: &r.InitText, NotZero: true,
		Help:    "initialize from the token embeddings of `TEXT`, repeated to the prompt length",
		Default: "--init-from",
	}, {
		Name: "init", Field: &r.Init,
		Help: "initialize from `RUN`: a run directory or an adapter, whose model, method, sizes, optimizer and rate " +
			"become the defaults; it is the result unless training improves on it",
		Default: "--init-from",
	}}
}

func (r *Request) loraSettings() []Setting {
	return []Setting{{
		Name: "lora-r", Field: &r.LoRARank, NotZero: true, Alias: "lora-rank",
		Help:    "set the rank of the updates",
		Default: fmt.Sprint(defaultLoRARank),
	}, {
		Name: "lora-alpha", Field: &r.LoRAAlpha, NotZero: true,
		Help:    "scale the updates by this value divided by the rank",
		Default: "the rank",
	}, {
		Name: "target-modules", Field: &r.LoRATargets, NotZero: true, Alias: "lora-target-modules",
		Help: "adapt all-linear or the comma-separated `MODULES`, named as in Transformers: q,v in T5, query,value " +
			"in BERT, and q_proj,v_proj in Llama and Qwen",
		Default: "all-linear for a classifier or a T5 outside SuperGLUE, or else those two",
	}}
}

func (r *Request) headSettings() []Setting {
	return []Setting{{
		Name: "head", Field: &r.Head, Values: job.Heads,
		Help: "choose how the model predicts a label: linear adds a classifier to the encoder, and lm scores the " +
			"label's text with the decoder",
		Default: "lm for SuperGLUE and recipe paper, and otherwise auto",
	}, {
		Name: "head-lr", Field: &r.HeadLR, NotZero: true,
		Help:    "set the peak learning rate of a linear head",
		Default: "0.005, or 0.0001 for an encoder",
	}, {
		Name: "class-weights", Field: &r.ClassWeights, Values: adapter.ClassWeightings,
		Help:    "weight the loss of a linear head by inverse class frequency (balanced)",
		Default: "none",
	}}
}

func (r *Request) trainingSettings() []Setting {
	return []Setting{{
		Name: "recipe", Field: &r.Recipe, Values: Recipes,
		Help: "choose the defaults: standard scales training to the data, and paper uses the authors' settings; " +
			"explicit flags take precedence, and --dry-run lists every value",
		Default: "standard, or demo for the embedded model or data",
	}, {
		Name: "epochs", Field: &r.Epochs, NotZero: true, Alias: "num-train-epochs",
		Help:    "train for `N` epochs",
		Default: "usually 10, within 200 to 10,000 steps, or 100 with recipe paper",
	}, {
		Name: "steps", Field: &r.Steps, Alias: "max-steps",
		Help:    "train for `N` optimizer steps; 0 uses --epochs",
		Default: "as many as --epochs needs",
	}, {
		Name: "batch-size", Field: &r.BatchSize, NotZero: true,
		Help:    "set the global batch size; it is shared by all workers",
		Default: "16, or 32 for ReCoRD and most encoder jobs",
	}, {
		Name: "micro-batch", Field: &r.MicroBatch, NotZero: true,
		Help:    "assign work in units of `N` examples, at most --batch-size",
		Default: "the fewest that do not slow down one worker, or 8 for ft",
	}, {
		Name: "group-by-length", Field: &r.GroupByLength,
		Help:    "batch examples of similar length together, so that workers finish a step at the same time",
		Default: "true for recipe standard",
	}, {
		Name: "exact-gradients", Field: &r.ExactGradients,
		Help: "sum the gradients of per-layer prompts and LoRA without rounding them, which sends up to ten times " +
			"as much",
		Default: "true for recipe paper",
	}, {
		Name: "optimizer", Field: &r.Optimizer, Values: optim.Optimizers,
		Help: "update with AdamW (adamw), or orthogonalize the momentum of the low-rank factors of DPT and LoRA (muon)",
		Default: "muon for per-layer-dpt and for dpt on a decoder-only model, but adamw for other jobs, for a T5 " +
			"with a linear head and for recipe paper",
	}, {
		Name: "lr", Field: &r.LR, Alias: "learning-rate",
		Help:    "set the peak learning rate",
		Default: seeDryRun,
	}, {
		Name: "warmup", Field: &r.Warmup, Alias: "warmup-ratio",
		Help: "warm up for this fraction of the steps, or this many steps if above 1; the rate then decays " +
			"linearly to 0",
		Default: fmt.Sprint(job.PaperSettings().Warmup),
	}, {
		Name: "weight-decay", Field: &r.WeightDecay,
		Help:    "set the decoupled weight decay",
		Default: fmt.Sprint(job.PaperSettings().WeightDecay),
	}, {
		Name: "max-grad-norm", Field: &r.MaxGradNorm,
		Help:    "clip the global gradient norm; 0 disables clipping",
		Default: "1, or 0.01 for dpt, pt and respt with AdamW on a T5 outside SuperGLUE",
	}, {
		Name: "max-source-length", Field: &r.MaxSourceLength, NotZero: true,
		Help: "truncate sources to `N` tokens; </s> counts, but not the prompt; an encoder reads a source beyond " +
			"its own maximum length in windows",
		Default: "512 or what the data needs, or 256 with recipe paper",
	}, {
		Name: "max-target-length", Field: &r.MaxTargetLength, NotZero: true,
		Help:    "truncate targets and generated outputs to `N` tokens",
		Default: "what the data needs, or 128 with recipe paper",
	}}
}

func (r *Request) evaluationSettings() []Setting {
	return []Setting{{
		Name: "eval-every", Field: &r.EvalEvery, Alias: "eval-steps",
		Help:    "evaluate every `N` steps; 0 evaluates every epoch and -1 never",
		Default: "up to 10 times per job, or every epoch with recipe paper",
	}, {
		Name: "eval-split", Field: &r.EvalSplit, Values: []string{"val", "validation", "train"},
		Help:    "evaluate and select the best adapter on `SPLIT`: val or train",
		Default: "val, if present",
	}, {
		Name: "max-eval-samples", Field: &r.MaxEvalSamples,
		Help:    "evaluate a fixed, stratified sample of `N` examples per task; 0 means all",
		Default: "all",
	}, {
		Name: "metrics", Field: &r.Metrics, NotZero: true,
		Help:    "report the comma-separated `METRICS`; the choices are " + strings.Join(dataset.MetricNames(), ", "),
		Default: "the task's",
	}, {
		Name: "metric-for-best", Field: &r.MetricForBest, NotZero: true, Alias: "metric-for-best-model",
		Help: "select the best step by `METRIC`: a metric of the task, first (the task's first metric), mean or " +
			"loss",
		Default: "loss for generated text outside SuperGLUE, mean for a linear head and recipe demo, or else first",
	}, {
		Name: "eval-first", Field: &r.EvalFirst,
		Help:    "also evaluate before the first step",
		Default: "true with --init, for recipe demo, and for most jobs with lora or ft",
	}, {
		Name: "patience", Field: &r.Patience,
		Help: "stop after `N` consecutive evaluations without improvement; 0 disables early stopping; does not " +
			"change the learning rate schedule",
		Default: "2 or 3 if recipe standard chooses the length, or else 0",
	}}
}
