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
// Each field is a flag of dpt train. [Request.Declare] gives its name, its meaning and its default, as
// docs/reference/cli.md does. [Resolved.Origins] lists the values of any job.
type Request struct {
	Model     string // Model is a Transformers directory, a name on the Hugging Face Hub, or "embedded".
	Tokenizer string
	Recipe    string // Recipe is one of [Recipes].
	Seed      *uint64

	// Data is a directory, a dataset on the hub such as "superglue", or the training file. A file
	// needs Columns unless it holds conversations.
	Data    string
	ValData string
	// Columns defines the task by the columns of Data. It excludes Task and TaskConfigs.
	Columns *Columns
	// Task is a comma-separated list of built-in tasks, names in TaskConfigs and TOML files.
	Task string
	// TaskConfigs defines tasks that Task may name, in addition to the built-in ones.
	TaskConfigs  []dataset.TaskConfig
	Template     string
	Shots        int
	Mixture      string
	MixtureLimit int
	SourcePrefix *string

	Init         string // Init is a run directory or an adapter, local or on the hub.
	Method       string
	PromptLength int
	PromptLayers string
	Bottleneck   int
	InitFrom     string
	InitText     string
	InitStd      float64
	LoRARank     int // LoRARank is --lora-r.
	LoRAAlpha    float64
	LoRATargets  string // LoRATargets is --target-modules.
	Head         string
	HeadLR       float64
	ClassWeights string

	Optimizer      string
	LR             *float64
	Warmup         *float64
	WeightDecay    *float64
	MaxGradNorm    *float64
	ExactGradients *bool

	Epochs          int
	Steps           int64
	BatchSize       int
	MicroBatch      int
	GroupByLength   *bool
	MaxSourceLength int
	MaxTargetLength int

	EvalEvery      *int64
	EvalFirst      *bool
	EvalSplit      string
	MaxEvalSamples int
	Metrics        []string
	MetricForBest  string
	Patience       *int
}

// Columns defines a task by the columns of a table. Set either Messages, or Text and one of Label
// and Target.
type Columns struct {
	Text     []string // Text names the input columns.
	Label    string   // Label names the column of classes to predict.
	Target   string   // Target names the column of text to generate.
	Messages string   // Messages names a column of conversations.
	// LabelNames names the classes if Label holds numbers, in ascending order.
	LabelNames []string
	// Completion names a column that continues Messages with the reply; see dataset.TaskConfig.
	Completion string
	// TargetList tells how to read a list in Target; see dataset.TaskConfig.
	TargetList string
	// SplitColumn names the column that marks splits, or is dataset.NoSplitColumn. By default, it is detected.
	SplitColumn string
	// Dialect describes a CSV file. By default, it is detected.
	Dialect dataset.Dialect
}
