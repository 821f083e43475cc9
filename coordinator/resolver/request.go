// Package resolver turns what a user chose into the complete settings of a job. The command line,
// sweeps and the Go API all use it, so equal choices always train the same job.
//
// [Resolve] is the only code that assigns a default, and it is pure. For each setting it takes the
// first of these that applies: the user's choice, the initial adapter's value, and the recipe's
// value. The recipes and the learning rates are in recipes.go. [Load] reads what Resolve needs to
// know about the model, the data and the initial adapter, and then calls it.
//
// See [github.com/dptune/dpt/worker/train] for an introduction to the Go API.
package resolver

import "github.com/dptune/dpt/dataset"

// Request holds only what the user chose. A zero or nil field leaves the setting to [Resolve], so a
// field is a pointer if zero is a valid choice.
//
// Defaults that differ between recipes are given as "standard; paper". The standard ones are for a
// model that generates text. Classifiers and SuperGLUE differ, and [Resolved.Origins] lists the
// values of any job.
type Request struct {
	// Model is a Transformers directory or a name on the Hugging Face Hub. It defaults to the model
	// of Init, to a sentence encoder if Columns has a label, and otherwise to the embedded model.
	Model string
	// Tokenizer is a file or a directory. It defaults to the tokenizer of Init, or of the model.
	Tokenizer string
	// Recipe is one of [Recipes]. It defaults to [Standard], or to [Demo] for the embedded model or data.
	Recipe string
	// Seed determines the initialization and the order of the examples. It defaults to 42.
	Seed *uint64

	// Data is a directory, a dataset on the hub such as "superglue", or the training file. A file
	// needs Columns unless it holds conversations. It defaults to the embedded toy data.
	Data string
	// ValData is a file or directory with the validation split. It defaults to a part of Data.
	ValData string
	// Columns defines the task by the columns of Data. It excludes Task and TaskConfigs.
	Columns *Columns
	// Task is a comma-separated list of built-in tasks, names in TaskConfigs and TOML files. It
	// defaults to "rte".
	Task string
	// TaskConfigs defines tasks that Task may name, in addition to the built-in ones.
	TaskConfigs []dataset.TaskConfig
	// Template names the format of an example. It defaults to "t5"; "paper", or to "dpt" for a task
	// that lacks those.
	Template string
	// Shots is the number of training examples that are sampled per task. It defaults to all.
	Shots int
	// Mixture samples several tasks by their sizes ("proportional", the default) or alike ("equal").
	Mixture string
	// MixtureLimit caps the size of a task in a proportional mixture. It defaults to 262,144 examples.
	MixtureLimit int
	// SourcePrefix precedes every source of a task that is not built in, as in "summarize: ". It
	// defaults to "query: " for E5, and otherwise to none.
	SourcePrefix *string

	// Init is a run directory or an adapter, local or on the hub, to start from. Its method, sizes,
	// optimizer, learning rate and clipping norm become the defaults, and it is the result unless training
	// improves on it. Without it, the adapter is new.
	Init string
	// Method is "dpt", "per-layer-dpt", "pt", "respt", "svd", "lora", "head" or "ft". "dpt" is the paper's
	// prompt at the input, and "per-layer-dpt" is short for "dpt" with the PromptLayers "all". It defaults
	// to "per-layer-dpt"; "dpt", or to "head" for an encoder with few or long texts.
	Method string
	// PromptLength is the number of virtual tokens, c in the paper. It defaults to 32, or to 20 for DPT
	// on a T5; 100.
	PromptLength int
	// PromptLayers places a low-rank prompt at the "input", or in the attention sublayers of the
	// "decoder" or in "all" of them. It defaults to those of the method.
	PromptLayers string
	// Bottleneck is the inner dimension, b in the paper. For DPT it defaults to half the length, up to
	// 16 per layer or 8 at the input; 10. It defaults to 400 for "respt", and to full rank for "svd".
	Bottleneck int
	// InitFrom initializes a prompt at the input: "gaussian", "uniform", "vocabulary" or "labels".
	// For DPT it defaults to "vocabulary"; "uniform". Other methods follow their authors.
	InitFrom string
	// InitText replaces InitFrom with the token embeddings of a text. It defaults to none.
	InitText string
	// InitStd is the standard deviation of a Gaussian initialization. It defaults to 1.
	InitStd float64
	// LoRARank is PEFT's r. It defaults to 8.
	LoRARank int
	// LoRAAlpha, divided by the rank, scales LoRA's updates. It defaults to the rank.
	LoRAAlpha float64
	// LoRATargets is "all-linear" or a comma-separated list of module names. In [Standard], it defaults
	// to all-linear for a classifier, and for a T5 outside SuperGLUE. Otherwise it defaults to the query
	// and value projections.
	LoRATargets string
	// Head predicts with a classifier ("linear") or with the decoder ("lm"). By default, the model and
	// the task decide.
	Head string
	// HeadLR is the peak learning rate of a linear head beside another adapter. It defaults to 0.005,
	// or to 0.0001 in the standard recipe for DPT or LoRA on an encoder.
	HeadLR float64
	// ClassWeights is "none", the default, or "balanced" to weight the loss of a linear head by the
	// inverse frequency of each class.
	ClassWeights string

	// Optimizer is "adamw" or "muon". For per-layer DPT, and for DPT on a decoder-only model, it defaults
	// to "muon"; "adamw". Other jobs use AdamW.
	Optimizer string
	// LR is the peak learning rate. Its default depends on the method and the model: for example, 0.3
	// for per-layer DPT, 0.003 for LoRA and 0.0001 for full fine-tuning.
	LR *float64
	// Warmup is a fraction of all steps, or a number of steps if it exceeds 1. It defaults to 0.1.
	Warmup *float64
	// WeightDecay is the decoupled weight decay per unit of learning rate. It defaults to 0.00001.
	WeightDecay *float64
	// MaxGradNorm clips the L2 norm of the whole gradient, unless it is 0. It defaults to 1, or in
	// [Standard] to 0.01 for DPT with AdamW on a T5 outside SuperGLUE.
	MaxGradNorm *float64
	// ExactGradients sums the gradients of per-layer prompts and LoRA without rounding them, which
	// sends up to ten times as much. It defaults to false; true.
	ExactGradients *bool

	// Epochs is the number of passes over the data. It defaults to 10, within 200 to 10,000 steps; 100.
	Epochs int
	// Steps is the number of optimizer steps. By default, Epochs determines it.
	Steps int64
	// BatchSize is the number of examples in a step, across all workers. It defaults to 16.
	BatchSize int
	// MicroBatch is the number of examples in a unit of work. It defaults to the fewest that barely
	// slow down a single worker.
	MicroBatch int
	// GroupByLength batches examples of similar length. It defaults to true; false.
	GroupByLength *bool
	// MaxSourceLength is in tokens, without the prompt. It defaults to what the data needs; 256.
	MaxSourceLength int
	// MaxTargetLength is in tokens. It defaults to what the data needs; 128.
	MaxTargetLength int

	// EvalEvery is in steps, with 0 for every epoch and -1 for never. It defaults to at most ten
	// evaluations; every epoch.
	EvalEvery *int64
	// EvalFirst also evaluates before the first step. It defaults to true with Init and in [Demo].
	EvalFirst *bool
	// EvalSplit is "val", the default, or "train".
	EvalSplit string
	// MaxEvalSamples limits every evaluation to a sample of this many examples per task. By default,
	// the reported scores cover the whole split.
	MaxEvalSamples int
	// Metrics replaces the metrics of every task, none of which may be built in. By default, each task
	// keeps its own.
	Metrics []string
	// MetricForBest selects the state to keep: a metric's name, "first" (the default), "mean" or "loss".
	MetricForBest string
	// Patience stops the job after this many evaluations without improvement, unless it is 0. It
	// defaults to 3 if the recipe chooses the length and the evaluations; 0.
	Patience *int
}

// Columns defines a task by the columns of a table. Set either Messages, or Text and one of Label
// and Target.
type Columns struct {
	Text     []string // Text names the input columns.
	Label    string   // Label names the column of classes to predict.
	Target   string   // Target names the column of text to generate.
	Messages string   // Messages names a column of conversations.
	// Completion names a column that continues Messages with the reply; see dataset.TaskConfig.
	Completion string
	// TargetList tells how to read a list in Target; see dataset.TaskConfig.
	TargetList string
	// Dialect describes a CSV file. By default, it is detected.
	Dialect dataset.Dialect
}
