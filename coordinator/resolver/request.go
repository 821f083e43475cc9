// Package resolver turns what a user chose into the complete settings of a job. The command line,
// the queue, sweeps and the Go API all use it, so equal choices always train the same job.
//
// [Resolve] is the only code that assigns a default, and it is pure. For each setting it takes the
// first of these that applies: the user's choice, the initial adapter's value, and the recipe's
// value. The recipes and the learning rates are in recipes.go. [Load] reads what Resolve needs to
// know about the model, the data and the initial adapter, and then calls it.
package resolver

import "github.com/dptune/dpt/dataset"

// Request holds only what the user chose. A zero or nil field leaves the setting to [Resolve].
// Fields have the meanings documented in job.Settings.
type Request struct {
	// Model is a Transformers directory or a name on the Hugging Face Hub. It defaults to the model
	// of Init, to a sentence encoder if Columns has a label, and otherwise to the embedded model.
	Model     string
	Tokenizer string
	// Recipe is one of Recipes. It defaults to Standard, or to Demo for the embedded model or data.
	Recipe string
	Seed   *uint64

	// Data is a directory, a dataset on the hub such as "superglue", or the training file. A file
	// needs Columns unless it holds conversations.
	Data    string
	ValData string
	// Columns defines the task by the columns of Data. It excludes Task and TaskConfigs.
	Columns *Columns
	// Task is a comma-separated list of built-in tasks, names in TaskConfigs and TOML files.
	Task         string
	TaskConfigs  []dataset.TaskConfig
	Template     string
	Shots        int
	Mixture      string
	MixtureLimit int
	// SourcePrefix precedes every source of a task that is not built in, as in "summarize: ".
	SourcePrefix *string

	// Init is a run directory or an adapter, local or on the hub, to start from. Its method and sizes
	// become the defaults.
	Init         string
	Method       string
	PromptLength int
	PromptLayers string
	Bottleneck   int
	InitFrom     string
	InitText     string
	InitStd      float64
	LoRARank     int
	LoRAAlpha    float64
	LoRATargets  string
	Head         string
	HeadLR       float64
	ClassWeights string

	Optimizer   string
	LR          *float64
	Warmup      *float64
	WeightDecay *float64
	MaxGradNorm *float64
	// ExactGradients is the opposite of job.Settings.RoundsGradients.
	ExactGradients *bool

	Epochs          int
	Steps           int64
	BatchSize       int
	MicroBatch      int
	GroupByLength   *bool
	MaxSourceLength int
	MaxTargetLength int

	EvalEvery *int64
	EvalFirst *bool
	EvalSplit string
	// MaxEvalSamples is 0 for all examples. If it is nil, the standard recipe limits them to what the
	// job's length affords.
	MaxEvalSamples *int
	// Metrics replaces the metrics of every task, none of which may be built in.
	Metrics       []string
	MetricForBest string
	Patience      *int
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
	Dialect    dataset.Dialect
}
