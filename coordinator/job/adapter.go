package job

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/t5"
)

// These are the values of Settings.Head.
const (
	HeadAuto   = "auto"   // Choose by the task; see docs/how-to/methods.md.
	HeadLinear = "linear" // Classify the pooled encoder output.
	HeadLM     = "lm"     // Use the decoder and its language modeling head.
)

// Heads are the values of Settings.Head.
var Heads = []string{HeadAuto, HeadLinear, HeadLM}

// ClassWeightings are the values of Settings.ClassWeights.
var ClassWeightings = []string{"none", balanced}

// balanced weights classes inversely to their frequency, as scikit-learn does.
const balanced = "balanced"

const (
	defaultHeadLR      = 0.005
	defaultLoRARank    = 8
	defaultLoRATargets = "q,v"
	// fewLabels is the largest number of classes for which ranking label texts is cheap.
	fewLabels = 5
	// The head is fitted to fitPerClass examples per class, within these bounds.
	fitPerClass, minFitExamples, maxFitExamples = 100, 1024, 8192
)

// linearHead reports whether the settings select a linear head for the tasks.
func (s Settings) linearHead(tasks []dataset.Task) bool {
	task := tasks[0]
	switch {
	case s.Head == HeadLinear || s.Head == HeadLM:
		return s.Head == HeadLinear
	case s.Method == HeadOnly || task.MultiLabel():
		return true
	case s.Head != HeadAuto || s.Method == FineTuning || len(tasks) > 1 || task.Config().Rules != "" || task.Embedded():
		return false
	}
	// Mean pooling captures the relation between two texts poorly, whereas label words can use what
	// the decoder learned about entailment and paraphrases.
	labels := task.Labels(dataset.Template(s.Template))
	fields, _ := task.Fields(dataset.Template(s.Template)) // Loading the data reports a bad template.
	notWord := func(label string) bool { return !labelWords.MatchString(label) }
	return len(labels) > 0 && (len(fields) < 2 || len(labels) > fewLabels || slices.ContainsFunc(labels, notWord))
}

var labelWords = regexp.MustCompile(`^[A-Za-z][A-Za-z _-]+$`)

// validateAdapter validates the LoRA and head settings. Unknown tasks are reported when loading.
func (s Settings) validateAdapter() error {
	lora, other := s.Method == LoRA, "none unless the method is "+LoRA
	err := firstViolation([]rule{
		{s.Head == "" || slices.Contains(Heads, s.Head), "head", s.Head, "one of " + strings.Join(Heads, ", ")},
		{isNotNegative(s.HeadLR), "head-lr", s.HeadLR, "a positive number"},
		{
			s.ClassWeights == "" || slices.Contains(ClassWeightings, s.ClassWeights),
			"class-weights", s.ClassWeights, strings.Join(ClassWeightings, " or "),
		},
		{s.LoRARank >= 0 && s.LoRARank <= adapter.MaxRank, "lora-r", s.LoRARank, fmt.Sprint("1 to ", adapter.MaxRank)},
		{isNotNegative(s.LoRAAlpha), "lora-alpha", s.LoRAAlpha, "a positive number"},
		{lora || s.LoRARank == 0, "lora-r", s.LoRARank, other},
		{lora || s.LoRAAlpha == 0, "lora-alpha", s.LoRAAlpha, other},
		{lora || s.LoRATargets == "", "target-modules", s.LoRATargets, other},
	})
	tasks, unknown := ParseTasks(s.Task, s.TaskConfigs...)
	if err != nil || unknown != nil {
		return err
	}
	if s.linearHead(tasks) {
		return firstViolation([]rule{
			{s.Method != FineTuning, "head", HeadLinear, "lm with method ft; use method lora to adapt the encoder"},
			{len(tasks) == 1, "head", HeadLinear, "lm for several tasks, because a head has one set of classes"},
			{
				len(tasks[0].Labels(dataset.DPT)) > 0,
				"head", HeadLinear, fmt.Sprintf("lm, because task %s generates text", tasks[0]),
			},
		})
	}
	return firstViolation([]rule{
		{s.Method != HeadOnly, "head", HeadLM, "linear, because method head trains nothing else"},
		{!slices.ContainsFunc(tasks, dataset.Task.MultiLabel), "head", HeadLM, "linear for a multi-label task"},
		{s.HeadLR == 0, "head-lr", s.HeadLR, "none without a linear head"},
		{s.ClassWeights != balanced, "class-weights", s.ClassWeights, "none without a linear head"},
	})
}

// fitExamples returns the number of examples to which step 1 fits the head, or 0.
func (s Settings) fitExamples(train *training) int {
	task := train.parts[0].Task
	if !train.linearHead || task.MultiLabel() || s.Init != "" {
		return 0
	}
	return min(train.size(), max(minFitExamples, fitPerClass*len(task.LabelNames())), maxFitExamples)
}

// specifyAdapter sets the LoRA and the head of the spec.
func (j *Job) specifyAdapter(s Settings, train *training, config t5.Config, m *checkpoint.Model) (err error) {
	if s.Method == LoRA {
		rank := cmp.Or(s.LoRARank, defaultLoRARank)
		targets := strings.Split(strings.ReplaceAll(cmp.Or(s.LoRATargets, defaultLoRATargets), " ", ""), ",")
		j.Spec.LoRA, err = config.LoRA(rank, cmp.Or(s.LoRAAlpha, float64(rank)), targets, !train.linearHead)
	}
	if err != nil || !train.linearHead {
		return err
	}
	norm, err := m.Float32("encoder.final_layer_norm.weight", config.DModel)
	if err != nil {
		return err
	}
	j.Spec.Head = &adapter.HeadConfig{
		Classes:      len(j.Tasks[0].LabelNames()),
		Dim:          config.DModel,
		MultiLabel:   j.Tasks[0].MultiLabel(),
		LR:           cmp.Or(s.HeadLR, defaultHeadLR),
		FeatureScale: optim.GlobalNorm(norm) / math.Sqrt(float64(len(norm))),
		FitExamples:  s.fitExamples(train),
	}
	if s.Method == HeadOnly { // There is only one rate, which either setting selects.
		j.Spec.LR = cmp.Or(s.HeadLR, s.LR)
		j.Spec.Head.LR = j.Spec.LR
	}
	if s.ClassWeights == balanced {
		j.Spec.Head.ClassWeights = balancedWeights(train, j.Spec.Head)
	}
	return j.Spec.Adapter().Validate(config.DModel)
}

// balancedWeights returns n/(classes·count) for each class or, for a multi-label head, the ratio of
// negative to positive examples.
func balancedWeights(train *training, head *adapter.HeadConfig) []float64 {
	weights, n := make([]float64, head.Classes), float64(train.size())
	for i := range train.size() {
		e, o := train.example(i)
		for _, class := range o.Target(e).IDs {
			weights[class]++
		}
	}
	for class, count := range weights {
		if weights[class] = n / float64(head.Classes) / max(count, 1); head.MultiLabel {
			weights[class] = max(n-count, 1) / max(count, 1)
		}
	}
	return weights
}

// initialAdapter returns the initial parameters of the LoRA and the head. A head in Settings.Init
// is used only if it has the job's labels.
func (j *Job) initialAdapter(s Settings) (params []float32, err error) {
	var saved adapter.File
	if s.Init != "" {
		if saved, err = adapter.ReadIn(j.Roots, s.Init); err != nil {
			return nil, err
		}
	}
	switch lora := j.Spec.LoRA; {
	case s.Init != "" && (saved.LoRA != nil) != (lora != nil), saved.Length > 0 && j.Spec.PromptLength == 0:
		return nil, fmt.Errorf("initial adapter %s does not fit method %s; select its own method", s.Init, s.Method)
	case saved.LoRA != nil:
		if params, err = lora.Flatten(saved.LoRA); err != nil {
			return nil, fmt.Errorf("initial adapter %s: %w", s.Init, err)
		}
	case lora != nil:
		params = lora.Init(s.Seed)
	}
	head := make([]float32, j.Spec.Head.Size())
	if h := saved.Head; h != nil && len(h.Weight)+len(h.Bias) == len(head) {
		tasks, _, err := dataset.DescribedTasks(saved.Metadata)
		if err != nil {
			return nil, fmt.Errorf("initial adapter %s: %w", s.Init, err)
		}
		if len(tasks) == 1 && slices.Equal(tasks[0].LabelNames(), j.Tasks[0].LabelNames()) {
			head = slices.Concat(h.Weight, h.Bias)
		}
	}
	return append(params, head...), nil
}

// Adapter returns the config of the LoRA and the head.
func (s Spec) Adapter() adapter.Config { return adapter.Config{LoRA: s.LoRA, Head: s.Head} }

// File converts trainable parameters to an adapter. It does not support full fine-tuning.
func (s Spec) File(params []float32, metadata map[string]string) (file adapter.File, err error) {
	if err := s.Adapter().Validate(s.Dim); err != nil {
		return file, err
	}
	if n := s.Adapter().Size(); len(params) < n || s.PromptLength == 0 && len(params) != n {
		return file, fmt.Errorf("trainer state has %d parameters, want %d", len(params), s.Parameters)
	}
	factors, lora, head := s.Adapter().Split(params)
	if s.PromptLength > 0 {
		file, err = adapter.PromptFile(s.Prompt(), factors, nil)
	}
	file.Dim, file.Metadata, file.LoRA, file.Head = s.Dim, metadata, lora, head
	return file, err
}
