package job

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
)

// Settings configure a training job completely. Package resolver resolves them from a user's
// choices, and loading only fits the head and the lengths to the model and the data. A zero field
// selects a default only where its comment says so.
type Settings struct {
	// Format is the CurrentFormat of the release that resolved the settings; see package run.
	Format int

	Model     string // Model is a Transformers model directory. Empty selects the embedded model.
	Tokenizer string // Tokenizer is a file or directory. Empty selects the model's tokenizer.
	// Data is a data directory. Empty selects the embedded data set, which only a toy model may use.
	Data string
	// ValData is a file or directory with the validation split, if that is not in Data.
	ValData   string `json:",omitempty"`
	Task      string // Task is a comma-separated list of built-in tasks or names in TaskConfigs.
	Template  string // Template names a dataset.Template.
	EvalSplit string // EvalSplit defaults to "val" if the data has that split.
	Shots     int    // Shots is the number of training examples sampled per task. Zero uses all.

	// TaskConfigs holds custom tasks by value, so that replicas do not need the config files.
	TaskConfigs []dataset.TaskConfig `json:",omitempty"`
	// Reading holds the rules by which the files are read. It is zero for a new job.
	Reading dataset.Reading `json:",omitzero"`

	Mixture      string // Mixture is one of Mixtures. It defaults to proportional.
	MixtureLimit int    // MixtureLimit caps task sizes in a proportional mixture. It defaults to 2^18.

	adapter.Options
	OptimizerConfig

	// Head is one of Heads. Empty selects HeadLM unless the method or the task needs HeadLinear.
	Head string `json:",omitempty"`

	Epochs int
	Steps  int64 // Steps overrides Epochs if it is positive.
	// BatchSize is the global batch size across all workers.
	BatchSize int
	// MicroBatch is the number of examples in a unit of work. Zero selects the smallest size that
	// barely slows down a single worker, from the lengths of the examples.
	MicroBatch int
	// RoundsGradients rounds the gradients, so that they cost less to send; see Spec.RoundsGradients.
	// It requires CanRoundGradients.
	RoundsGradients bool `json:",omitempty"`
	// GroupByLength puts examples of similar length in a batch; see sampler.LengthGrouped.
	GroupByLength bool    `json:",omitempty"`
	Warmup        float64 // Warmup is a fraction of all steps, or a step count if greater than 1.

	// MaxSourceLength is in tokens, including </s> but not the prompt.
	MaxSourceLength int
	MaxTargetLength int // MaxTargetLength is in tokens, including </s>.
	// FitSourceLength and FitTargetLength raise those lengths to the training examples', within the
	// model's limit and a nominal amount of memory.
	FitSourceLength bool `json:",omitempty"`
	FitTargetLength bool `json:",omitempty"`
	// FitsLongTargets lets FitTargetLength exceed the 512 tokens with which a T5 was pretrained. A
	// truncated target would teach it to stop inside a word.
	FitsLongTargets bool `json:",omitempty"`
	// Windows lets MaxSourceLength exceed the length that an encoder accepts, by splitting longer
	// sources; see tokenizer.EncodeWindows. Otherwise the model's length caps MaxSourceLength.
	Windows bool `json:",omitempty"`

	Seed      uint64
	EvalEvery int64 // EvalEvery is in steps. Zero evaluates every epoch, and -1 never.
	// EvalFirst also evaluates before the first step.
	EvalFirst bool
	// Patience stops the job after this many consecutive evaluations without improvement. Zero
	// disables early stopping.
	Patience int `json:",omitempty"`
	// AutoStop makes Patience safe as a default. It then applies only once every example has been
	// read, and only with a validation split, and a lower loss also counts as an improvement.
	AutoStop bool `json:",omitempty"`
	// MetricForBest selects the best state: a metric's name, "loss", "first" or "mean" (the default).
	MetricForBest string `json:",omitempty"`
	// EvalUntuned also evaluates the model without an adapter, as a baseline.
	EvalUntuned bool `json:",omitempty"`
	// ContinuesModel is set if the settings have the task and the input format of their fine-tuned or merged model.
	// That baseline then has the same format.
	ContinuesModel bool `json:",omitempty"`
	// SkipUntuned leaves that baseline to another run of a sweep. The other evaluations are scheduled as
	// if it ran, because they can stop the job early and so affect its result.
	SkipUntuned bool `json:",omitempty"`
	// Accepted skips the rules that refuse a new job, because another seed of this one has already trained.
	// A sweep thus ends under the rules with which it began.
	Accepted bool `json:"-"`

	// Recipe records the recipe from which the settings were resolved. It has no effect.
	Recipe string `json:",omitempty"`
	// StepLimit, if positive, caps the number of steps that Epochs implies.
	StepLimit int64 `json:",omitempty"`
	// TokenLimit, if positive, lowers a positive StepLimit so that training processes at most about
	// this many tokens.
	TokenLimit int64 `json:",omitempty"`
	// MinSteps, if positive and Steps is zero, raises the length to this many steps and to one pass
	// over the examples, regardless of the limits. The fit of a head counts as such a pass.
	MinSteps int64 `json:",omitempty"`
	// EvalCount, if positive and EvalEvery is zero, spaces up to this many evaluations evenly.
	// There are fewer if they would take over a quarter of the job's time.
	EvalCount int64 `json:",omitempty"`
	// EvalSample, if positive, chooses the best state on a fixed sample of about this many examples per
	// task. The best state is then evaluated on all examples.
	EvalSample int `json:",omitempty"`
	// MaxEvalSamples, if positive, limits every evaluation to a stratified sample of this many
	// examples per task.
	MaxEvalSamples int `json:",omitempty"`
	// FitEvalSamples lets a job with EvalCount choose a larger or smaller sample, to fit that quarter.
	FitEvalSamples bool `json:",omitempty"`

	// InitialAdapter describes Init as it was when these settings were resolved, so that repeating the
	// command resolves the same ones. It may be nil.
	InitialAdapter *SavedAdapter `json:",omitempty"`

	// started is the spec of the run that these settings resume, if KeepEvalSamples has been called.
	started *Spec
}

// AdapterConfig and OptimizerConfig name the components' configs where they are embedded.
type (
	AdapterConfig   = adapter.Config
	OptimizerConfig = optim.Config
)

// maxLength is the limit that workers enforce on sequence lengths, in tokens.
const maxLength = 1 << 16

// MaxEpochs keeps the number of steps from overflowing.
const MaxEpochs = 1 << 30

// PaperSettings returns the hyperparameters of the paper (section 4.2), for the embedded model and
// data. They suit no other kind of model or task. Use package resolver to configure any other job.
func PaperSettings() Settings {
	optimizer := optim.NewAdamW(0.3, 1e-5)
	optimizer.MaxGradNorm = 1
	options := adapter.Options{Method: prompt.DPT, PromptLength: 100, Bottleneck: 10, InitStd: 1, FitHead: true}
	return Settings{
		Format:          CurrentFormat,
		Options:         options,
		OptimizerConfig: optimizer,
		Task:            "rte",
		Template:        "dpt",
		Epochs:          100,
		BatchSize:       16,
		MicroBatch:      2,
		Warmup:          0.1,
		MaxSourceLength: 256,
		MaxTargetLength: 128,
		Seed:            42,
		EvalFirst:       true,
	}
}

// OnlyFitsHead reports whether the job ends after it has fitted its head.
func (s Settings) OnlyFitsHead() bool {
	fitsHead := s.FitHead && s.NeedsHead()
	steps := cmp.Or(s.Steps, s.StepLimit) // The fit counts as the first step.
	return fitsHead && steps == 1
}

// SettingError reports an invalid setting.
type SettingError = setting.Error

// Validate checks ranges. It returns the first violation, a *SettingError.
func (s Settings) Validate() error {
	severalTasks := strings.Contains(s.Task, ",")
	configuresMixture := s.Mixture != "" || s.MixtureLimit != 0
	return cmp.Or(
		s.Options.Validate(),
		s.OptimizerConfig.Validate(),
		setting.Require(s.Optimizer != optim.Muon || s.HasFactors(),
			"optimizer", s.Optimizer, "it omitted, because only the methods dpt and lora have low-rank factors"),
		setting.Require(!s.RoundsGradients || s.CanRoundGradients(),
			"exact-gradients", false, "it omitted, because only per-layer-dpt and lora can be rounded"),
		setting.Between("epochs", s.Epochs, 1, MaxEpochs),
		setting.Require(s.Steps >= 0, "steps", s.Steps, "at least 0"),
		setting.Between("batch-size", s.BatchSize, 1, 1<<16),
		setting.Require(s.MicroBatch >= 0 && s.MicroBatch <= s.BatchSize,
			"micro-batch", s.MicroBatch, fmt.Sprintf("1 to the batch size, %d", s.BatchSize)),
		setting.NotNegative("warmup", s.Warmup),
		setting.Between("max-source-length", s.MaxSourceLength, 1, maxLength),
		setting.Between("max-target-length", s.MaxTargetLength, 1, maxLength),

		setting.Require(s.EvalEvery >= -1,
			"eval-every", s.EvalEvery, "a number of steps, 0 (every epoch) or -1 (never)"),
		setting.Require(s.EvalSample >= 0, "eval-sample", s.EvalSample, "at least 0"),
		setting.Require(s.MaxEvalSamples >= 0, "max-eval-samples", s.MaxEvalSamples, "at least 0"),
		setting.Require(s.MaxEvalSamples == 0 || s.EvalEvery >= 0,
			"max-eval-samples", s.MaxEvalSamples, "it omitted when evaluation is disabled"),
		setting.Require(s.Patience >= 0, "patience", s.Patience, "at least 0"),
		setting.Require(s.Patience == 0 || s.EvalEvery >= 0, "patience", s.Patience, "0 when evaluation is disabled"),

		setting.Require(s.Shots >= 0, "shots", s.Shots, "at least 0"),
		setting.OneOf("mixture", s.Mixture, Mixtures),
		setting.Require(severalTasks || !configuresMixture,
			"mixture", s.Mixture, "several tasks, such as rte,cb"),
		setting.Require(s.MixtureLimit >= 0, "mixture-limit", s.MixtureLimit, "at least 0"),
		s.validateValData(),
		s.validateHead(),
		s.validateMetric(),
	)
}
