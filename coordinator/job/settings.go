package job

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset"
)

// Settings configure a training job. Start from DefaultSettings; a zero field selects a default
// only where its comment says so.
type Settings struct {
	Model     string // Model is a Transformers model directory. Empty selects the embedded model.
	Tokenizer string // Tokenizer is a file or directory. Empty selects the model's tokenizer.
	Data      string // Data is a data directory. Empty selects the embedded data set.
	Task      string // Task is a comma-separated list of built-in tasks or names in TaskConfigs.
	Template  string // Template names a dataset.Template.
	EvalSplit string // EvalSplit defaults to "val" if the data has that split.
	Shots     int    // Shots is the number of training examples sampled per task. Zero uses all.

	// TaskConfigs holds custom tasks by value, so that replicas do not need the config files.
	TaskConfigs []dataset.TaskConfig `json:",omitempty"`

	Mixture      string // Mixture is one of Mixtures. It defaults to proportional.
	MixtureLimit int    // MixtureLimit caps task sizes in a proportional mixture. It defaults to 2^18.

	Method string // Method is one of MethodNames.
	// PromptLength is the number of virtual tokens, c in the paper.
	PromptLength int    `toml:"prompt-length"`
	Bottleneck   int    // Bottleneck is b in the paper. Zero selects the method's default.
	Init         string // Init is a prompt file to initialize from.
	InitText     string // InitText is a text whose token embeddings initialize the prompt.
	// InitFrom is one of InitFroms. Empty selects the method's default.
	InitFrom string  `toml:"init-from"`
	InitStd  float64 // InitStd is the standard deviation of Gaussian initialization.

	// LoRARank and LoRAAlpha are PEFT's r and lora_alpha. They default to 8 and to the rank.
	LoRARank  int     `json:",omitempty" toml:"lora-r"`
	LoRAAlpha float64 `json:",omitempty" toml:"lora-alpha"`
	// LoRATargets is a comma-separated list of module names, or "all-linear". It defaults to "q,v".
	LoRATargets string `json:",omitempty" toml:"target-modules"`
	// Head is one of Heads. Empty selects HeadLM unless the method or the task needs HeadLinear.
	Head string `json:",omitempty"`
	// HeadLR is the peak learning rate of a linear head. It defaults to 0.005, or to LR for HeadOnly.
	HeadLR float64 `json:",omitempty" toml:"head-lr"`
	// ClassWeights is one of ClassWeightings. It defaults to "none".
	ClassWeights string `json:",omitempty" toml:"class-weights"`

	Epochs int
	Steps  int64 // Steps overrides Epochs if it is positive.
	// BatchSize is the global batch size across all workers.
	BatchSize int `toml:"batch-size"`
	// MicroBatch is the number of examples in a unit of work.
	MicroBatch  int     `toml:"micro-batch"`
	LR          float64 // LR is the peak learning rate.
	Warmup      float64 // Warmup is a fraction of all steps, or a step count if greater than 1.
	WeightDecay float64
	MaxGradNorm float64 // MaxGradNorm clips the global gradient norm. Zero disables clipping.

	// MaxSourceLength is in tokens, including </s> but not the prompt.
	MaxSourceLength int `toml:"max-source-length"`
	MaxTargetLength int // MaxTargetLength is in tokens, including </s>.
	Seed            uint64
	EvalEvery       int64 // EvalEvery is in steps. Zero evaluates every epoch, and -1 never.
	// EvalFirst also evaluates before the first step.
	EvalFirst bool `toml:"eval-first"`
	// Patience stops the job after this many consecutive evaluations without improvement. Zero
	// disables early stopping.
	Patience int `json:",omitempty"`
	// MetricForBest selects the best state: a metric's name, "first" or "mean" (the default).
	MetricForBest string `json:",omitempty" toml:"metric-for-best"`
	// EvalUntuned also evaluates the model without an adapter, as a baseline.
	EvalUntuned bool `json:",omitempty" toml:"eval-untuned"`

	// Recipe names the defaults that ApplyRecipe applies. It has no other effect.
	Recipe string `json:",omitempty"`
	// StepLimit, if positive, caps the number of steps that Epochs implies.
	StepLimit int64 `json:",omitempty" toml:"step-limit"`
	// TokenLimit, if positive, lowers a positive StepLimit so that training processes at most about
	// this many tokens.
	TokenLimit int64 `json:",omitempty" toml:"token-limit"`
	// EvalCount, if positive and EvalEvery is zero, spaces up to this many evaluations evenly. There
	// are fewer if they would process more examples than training does.
	EvalCount int64 `json:",omitempty" toml:"eval-count"`
}

// maxLength is the limit that workers enforce on sequence lengths, in tokens.
const maxLength = 1 << 16

// DefaultSettings returns the hyperparameters of the paper (section 4.2). Call ApplyRecipe after
// choosing the model, data, task and method to get the same defaults as the command line.
func DefaultSettings() Settings {
	return Settings{
		Task:            "rte",
		Template:        "dpt",
		Method:          "dpt",
		PromptLength:    100,
		InitStd:         1,
		Epochs:          100,
		BatchSize:       16,
		MicroBatch:      2,
		LR:              0.3,
		Warmup:          0.1,
		WeightDecay:     1e-5,
		MaxGradNorm:     1,
		MaxSourceLength: 256,
		MaxTargetLength: 128,
		Seed:            42,
		EvalFirst:       true,
	}
}

// SettingError reports an invalid setting.
type SettingError struct {
	Name  string // Name is the name of the setting in kebab case.
	Found string
	Want  string
}

func (e *SettingError) Error() string {
	return fmt.Sprintf("%s: %s, want %s", e.Name, e.Found, e.Want)
}

// Validate checks ranges. It returns the first violation, a *SettingError.
func (s Settings) Validate() error {
	several := strings.Contains(s.Task, ",")
	err := firstViolation([]rule{
		{
			s.PromptLength <= 1<<16 && (s.PromptLength >= 1 || !s.hasPrompt()),
			"prompt-length", s.PromptLength, "1 to 65536",
		},
		{
			s.Bottleneck >= 0 && s.Bottleneck <= 1<<20,
			"bottleneck", s.Bottleneck, "0 (the method's default) to 1048576",
		},
		{isFinite(s.InitStd) && s.InitStd > 0, "init-std", s.InitStd, "a positive number"},

		{s.Epochs >= 1, "epochs", s.Epochs, "at least 1"},
		{s.Steps >= 0, "steps", s.Steps, "at least 0"},
		{s.BatchSize >= 1 && s.BatchSize <= 1<<16, "batch-size", s.BatchSize, "1 to 65536"},
		{
			s.MicroBatch >= 1 && s.MicroBatch <= s.BatchSize,
			"micro-batch", s.MicroBatch, fmt.Sprintf("1 to the batch size, %d", s.BatchSize),
		},
		{isNotNegative(s.LR), "lr", s.LR, "a number of at least 0"},
		{isNotNegative(s.Warmup), "warmup", s.Warmup, "a number of at least 0"},
		{isNotNegative(s.WeightDecay), "weight-decay", s.WeightDecay, "a number of at least 0"},
		{isNotNegative(s.MaxGradNorm), "max-grad-norm", s.MaxGradNorm, "a number of at least 0"},
		{
			s.MaxSourceLength >= 1 && s.MaxSourceLength <= maxLength,
			"max-source-length", s.MaxSourceLength, fmt.Sprint("1 to ", maxLength),
		},
		{
			s.MaxTargetLength >= 1 && s.MaxTargetLength <= maxLength,
			"max-target-length", s.MaxTargetLength, fmt.Sprint("1 to ", maxLength),
		},

		{
			s.EvalEvery >= -1,
			"eval-every", s.EvalEvery, "a number of steps, 0 (every epoch) or -1 (never)",
		},
		{s.Patience >= 0, "patience", s.Patience, "at least 0"},
		{
			s.Patience == 0 || s.EvalEvery >= 0,
			"patience", s.Patience, "0 when evaluation is disabled",
		},

		{s.Shots >= 0, "shots", s.Shots, "at least 0"},
		{
			s.Mixture == "" || slices.Contains(Mixtures, s.Mixture),
			"mixture", s.Mixture, "one of " + strings.Join(Mixtures, ", "),
		},
		{
			several || s.Mixture == "" && s.MixtureLimit == 0,
			"mixture", s.Mixture, "several tasks, such as rte,cb",
		},
		{s.MixtureLimit >= 0, "mixture-limit", s.MixtureLimit, "at least 0"},
	})
	return cmp.Or(err, s.validateInit(), s.validateAdapter(), s.validateMetric())
}

// rule is a condition on a setting, with the parts of its SettingError.
type rule struct {
	ok    bool
	name  string
	found any
	want  string
}

func firstViolation(rules []rule) error {
	for _, r := range rules {
		if !r.ok {
			return &SettingError{Name: r.name, Found: fmt.Sprint(r.found), Want: r.want}
		}
	}
	return nil
}

func isFinite(v float64) bool { return !math.IsNaN(v) && !math.IsInf(v, 0) }

func isNotNegative(v float64) bool { return isFinite(v) && v >= 0 }
