package resolver

import (
	"cmp"
	"regexp"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
)

// This file holds the defaults. A value that the user chose always takes precedence over them.
// docs/results.md lists the experiments behind the values.

// These are the values of Request.Recipe. A recipe is a named set of defaults.
const (
	// Paper is the protocol of the authors' code (XYaoooo/DPT, commit 7611fc3), without dropout.
	Paper = "paper"
	// Standard is the default for a pretrained model. Its budget follows the data.
	Standard = "standard"
	// Demo suits the embedded model and the embedded data.
	Demo = "demo"
)

// Recipes lists the values of Request.Recipe.
var Recipes = []string{Standard, Paper, Demo}

// defaultRecipe returns the recipe of a job for which the user chose none.
func (r *resolver) defaultRecipe() candidate[string] {
	if r.Model == "" || r.Data == "" {
		return because(Demo, "the model or the data is embedded")
	}
	return because(Standard, FromDefault)
}

// defaultMethod returns the method of a job for which the user chose none.
func (r *resolver) defaultMethod() candidate[string] {
	if r.Recipe != Standard || r.Family != job.Encoder || r.request.configuresPrompt() {
		return because(prompt.DPT, FromDefault)
	}
	return r.methodForEncoder()
}

// methodForEncoder returns the method that suits an encoder's training data.
func (r *resolver) methodForEncoder() candidate[string] {
	task := r.columnTask
	if task == nil {
		return because(adapter.MethodHead, "recipe standard for an encoder")
	}

	examples := min(task.Examples, cmp.Or(r.Shots, task.Examples))
	neverEvaluates := r.request.EvalEvery != nil && *r.request.EvalEvery < 0
	switch {
	case examples < minExamplesForPrompt:
		return because(adapter.MethodHead, "too few examples to validate a prompt")
	case examples < minExamplesPerClass*len(task.Config.Labels):
		return because(adapter.MethodHead, "too few examples per class to spare a holdout")
	case task.MeanBytes > maxBytesForPrompt:
		return because(adapter.MethodHead, "a prompt is slow to train on long texts")
	case !task.Validates || neverEvaluates:
		return because(adapter.MethodHead, "a prompt needs validation")
	}
	return because(prompt.DPT, "recipe standard for an encoder and many short texts")
}

// An encoder's default continues from the fitted head with DPT only within these limits.
const (
	// minExamplesForPrompt leaves a holdout of about 200. A smaller one cannot tell which state is
	// better, and its examples are worth more to the head.
	minExamplesForPrompt = 1800
	// minExamplesPerClass is the mean below which the examples of a holdout add more to the head than
	// a prompt does.
	minExamplesPerClass = 200
	// maxBytesForPrompt is the mean length above which the steps take several CPU minutes.
	maxBytesForPrompt = 400
)

// isLowRankPrompt reports whether the rules for DPT apply. They ask for factors instead of a name, so
// that a new parameterization is compared with DPT on equal terms.
func (r *resolver) isLowRankPrompt() bool { return adapter.IsLowRankPrompt(r.Method) }

// isShortDPT reports whether the job trains a new DPT on data for which that is the default,
// whether or not the user named the method.
func (r *resolver) isShortDPT() bool {
	newDPT := r.Family == job.Encoder && r.isLowRankPrompt() && r.initial == nil
	return newDPT && r.methodForEncoder().value == prompt.DPT
}

// isInputDPTOnOwnData reports whether the user asks the standard recipe for the paper's method, on a T5
// that answers a task outside SuperGLUE in text.
func (r *resolver) isInputDPTOnOwnData() bool {
	layers := r.requestedPromptLayers()
	inputDPT := r.isLowRankPrompt() && layers.applies() && !isPerLayer(layers.value)
	return inputDPT && r.teachesT5ANewTask()
}

// teachesT5ANewTask reports whether the standard recipe has a T5 answer a task outside SuperGLUE in text.
func (r *resolver) teachesT5ANewTask() bool {
	return r.Recipe == Standard && r.Family == job.EncoderDecoder && r.Head == job.HeadLM && !r.isSuperGLUE()
}

// defaultLoRARank is also PEFT's default.
const defaultLoRARank = 8

// defaultBottleneck returns the inner dimension of a prompt for a model of width dim. The standard
// recipe keeps a rank below the length, because A·B would otherwise have more parameters than the
// plain prompt.
func (r *resolver) defaultBottleneck(dim int) candidate[int] {
	standard := r.Recipe == Standard && r.isLowRankPrompt()
	half := max(1, r.PromptLength/2)
	switch {
	case standard && r.PerLayer():
		return because(min(16, half), r.defaults.source)
	case standard:
		return because(min(8, half), r.defaults.source)
	case r.PerLayer():
		return because(4, "per-layer prompts")
	}
	return because(prompt.DefaultBottleneck(r.Method, dim, r.PromptLength), "the method")
}

// defaultOptimizer returns the optimizer of a job for which the user chose none.
func (r *resolver) defaultOptimizer() candidate[string] {
	encoderInput := r.Family == job.Encoder && !r.PerLayer() // Muon's rate has not been searched there.
	if r.isLowRankPrompt() && r.defaults.muonForDPT && !encoderInput {
		return because(optim.Muon, r.defaults.source)
	}
	return because(optim.AdamW, FromDefault)
}

// defaultLearningRate returns the peak learning rate of a job for which the user chose none. The
// first case that applies decides.
func (r *resolver) defaultLearningRate() candidate[float64] {
	standard := r.Recipe == Standard
	muon := r.Optimizer == optim.Muon
	decoder := r.Family == job.Decoder
	generatingT5 := r.Family == job.EncoderDecoder && r.Head == job.HeadLM

	switch {
	case r.Method == adapter.MethodFull:
		return because(1e-4, "full fine-tuning")
	case r.Method == adapter.MethodHead:
		return because(0.01, "a linear head alone")
	case r.Method == adapter.MethodLoRA && standard && r.Family == job.Encoder:
		return because(3e-4, "recipe standard for LoRA on an encoder")
	case r.Method == adapter.MethodLoRA: // 0.01 is faster in short runs, but within a factor of three of diverging.
		return because(3e-3, "LoRA")
	case r.Method == prompt.PT && standard && generatingT5:
		return because(30.0, "recipe standard for prompt tuning on a T5")
	case r.Method == prompt.ResPT && standard && generatingT5:
		return because(1.0, "recipe standard for residual prompt tuning on a T5")
	case !r.isLowRankPrompt():
		return because(0.3, "the paper's rate for prompts")

	// The remaining cases are DPT. An encoder always has a linear head, and a decoder-only model
	// never has one; see resolveMethod.
	case r.Head == job.HeadLinear && standard:
		return because(0.1, "recipe standard for DPT with a linear head")
	case r.Head == job.HeadLinear:
		return because(0.3, "the paper's rate for prompts")
	case r.PerLayer() && decoder && muon:
		return because(0.1, "per-layer DPT with Muon on a decoder-only model")
	case r.PerLayer() && standard && muon && r.isSuperGLUE():
		return because(0.1, "per-layer DPT with Muon on SuperGLUE")
	case r.PerLayer():
		return because(0.3, "per-layer DPT")

	// The remaining cases are DPT at the input. The embeddings of a decoder-only model are much
	// smaller than T5's, so its prompt needs a lower rate.
	case decoder && muon:
		return because(0.03, "DPT at the input with Muon on a decoder-only model")
	case decoder:
		return because(0.01, "DPT at the input with AdamW on a decoder-only model")
	case muon:
		return because(10.0, "DPT at the input with Muon")
	case r.isInputDPTOnOwnData():
		return because(2.0, "recipe standard for DPT on a T5 outside SuperGLUE")
	}

	return because(0.3, "the paper's rate for prompts")
}

// defaultMaxGradNorm returns the clipping norm of a job for which the user chose none.
func (r *resolver) defaultMaxGradNorm() candidate[float64] {
	// On a new task, the first gradients are far larger than the later ones. Unless they are clipped,
	// they dominate AdamW's second moment, and the later updates become too small.
	plainPrompt := (r.Method == prompt.PT || r.Method == prompt.ResPT) && r.teachesT5ANewTask()
	if (plainPrompt || r.isInputDPTOnOwnData()) && r.Optimizer == optim.AdamW {
		return because(0.01, "recipe standard for an input prompt on a T5 outside SuperGLUE")
	}
	return because(job.PaperSettings().MaxGradNorm, FromDefault)
}

// defaultHeadLearningRate returns the peak learning rate of a linear head beside another adapter.
func (r *resolver) defaultHeadLearningRate() candidate[float64] {
	// The fitted head has converged, and gradient steps do not regularize it, so it needs a low rate.
	if r.Recipe == Standard && r.Family == job.Encoder && r.HasFactors() {
		return because(1e-4, "recipe standard for an encoder's fitted head")
	}
	return when(r.Head == job.HeadLinear && !r.NeedsHead(), because(0.005, FromDefault))
}

// defaultExactGradients reports whether the workers sum their gradients without rounding them.
func (r *resolver) defaultExactGradients() candidate[bool] {
	switch {
	case r.Recipe == Paper:
		return because(true, "recipe paper")
	case r.CanRoundGradients():
		return because(false, "per-layer prompts and LoRA are rounded")
	}
	return because(true, "the method is never rounded")
}

// defaultMicroBatch returns the number of examples in a unit of work. Where it does not apply, the
// job chooses the size from the lengths of its examples; see job.Settings.MicroBatch.
func (r *resolver) defaultMicroBatch() candidate[int] {
	// Each micro-batch adds a gradient of all weights to the exact sum.
	switch {
	case r.Method != adapter.MethodFull:
		return candidate[int]{}
	case r.Recipe == Demo:
		return because(2, "recipe demo for full fine-tuning")
	}
	return because(8, "full fine-tuning")
}

// defaultTemplate returns the recipe's template, which applies only if every task has it.
func (r *resolver) defaultTemplate() dataset.Template {
	switch {
	case r.Recipe == Paper:
		return dataset.Paper
	case r.Recipe == Standard && r.isSuperGLUE() && job.AllHaveTemplate(r.tasks, dataset.Record):
		return dataset.Record
	case r.Recipe == Standard:
		return dataset.T5
	}
	return dataset.DPT
}

// defaults holds the remaining values of a recipe for one kind of job. Fields have the meanings
// documented in job.Settings.
type defaults struct {
	source string // source names the recipe and the kind of job.

	promptLength int
	dptInit      string // dptInit is the InitFrom of DPT at the input.
	perLayerDPT  bool   // perLayerDPT gives DPT a prompt at every layer.
	muonForDPT   bool   // muonForDPT trains DPT with Muon.
	loraTargets  string

	batchSize       int
	epochs          int
	minSteps        int64
	stepLimit       int64
	tokenLimit      int64
	maxSourceLength int
	maxTargetLength int

	evalFirst     bool
	evalCount     int64
	evalSample    int
	patience      int
	metricForBest string
}

// recipeDefaults returns the values of the job's recipe.
func (r *resolver) recipeDefaults() defaults {
	switch r.Recipe {
	case Paper:
		return paperDefaults()
	case Demo:
		return demoDefaults()
	}

	d := standardDefaults()
	switch {
	case r.isShortDPT():
		d = d.forLinearHead(r.Method).forEncoder().forShortDPT()
	case r.Family == job.Encoder:
		d = d.forLinearHead(r.Method).forEncoder()
	case r.Head == job.HeadLinear:
		d = d.forLinearHead(r.Method)
	case r.Family == job.EncoderDecoder && r.isSuperGLUE():
		d = d.forSuperGLUE(r.hasTask("record"))
		if !isPerLayer(r.requestedPromptLayers().value) {
			d = d.forInputPrompt()
		}
	case r.Family == job.EncoderDecoder && r.Method == adapter.MethodLoRA:
		d = d.forGeneratingLoRA()
	case r.isInputDPTOnOwnData():
		d = d.forInputPrompt()
	}

	if r.hasConversations() {
		d.source += " on conversations"
		d.maxSourceLength = 1024
		d.maxTargetLength = 256
	}
	return d
}

func paperDefaults() defaults {
	paper := job.PaperSettings()
	return defaults{
		source:          "recipe paper",
		promptLength:    paper.PromptLength,
		dptInit:         prompt.InitUniform,
		batchSize:       paper.BatchSize,
		epochs:          paper.Epochs,
		maxSourceLength: paper.MaxSourceLength,
		maxTargetLength: paper.MaxTargetLength,
		metricForBest:   job.MetricFirst,
	}
}

// demoDefaults trains the embedded model on the embedded data for about a CPU minute.
func demoDefaults() defaults {
	d := paperDefaults()
	d.source = "recipe demo"
	d.promptLength = 20 // With 100 vectors, it stays at chance for that long.
	d.dptInit = ""
	d.minSteps = 192
	d.stepLimit = 192
	d.evalFirst = true
	d.metricForBest = ""
	return d
}

// standardDefaults applies to a job that generates text or ranks labels. The functions below list
// how other jobs differ.
func standardDefaults() defaults {
	return defaults{
		source:          "recipe standard",
		promptLength:    32,
		dptInit:         prompt.InitVocabulary,
		perLayerDPT:     true,
		muonForDPT:      true,
		batchSize:       16,
		epochs:          10,
		minSteps:        200,
		stepLimit:       10_000,
		maxSourceLength: adapter.DefaultMaxSourceLength,
		maxTargetLength: adapter.DefaultMaxTargetLength,
		evalCount:       10,
		evalSample:      500,
		patience:        3,
		metricForBest:   job.MetricFirst,
	}
}

func (d defaults) forSuperGLUE(hasReCoRD bool) defaults {
	d.source = "recipe standard for SuperGLUE"
	if hasReCoRD {
		d.source = "recipe standard for ReCoRD"
		d.batchSize = 32       // This lets 32 workers share a step.
		d.maxTargetLength = 32 // An answer is the name of an entity.
	}
	return d
}

// forInputPrompt selects the paper's method: one prompt at the input of a T5.
func (d defaults) forInputPrompt() defaults {
	d.promptLength = 20
	d.perLayerDPT = false
	d.muonForDPT = false
	return d
}

// forGeneratingLoRA adapts all linear layers of a T5, which learn a new task in far fewer steps than the
// query and value projections alone. That has not been measured on SuperGLUE or on a decoder-only model.
func (d defaults) forGeneratingLoRA() defaults {
	d.source = "recipe standard for LoRA on a T5"
	d.loraTargets = adapter.AllLinear
	return d
}

// forLinearHead has fewer steps, because they only refine a head that is fitted to all examples.
func (d defaults) forLinearHead(method string) defaults {
	d.source = "recipe standard for a linear head on a T5"
	d.promptLength = 4
	d.perLayerDPT = false
	d.muonForDPT = false
	d.epochs = 5
	d.stepLimit = 2000
	d.tokenLimit = 750_000
	d.evalCount = 4
	d.evalSample = 1000
	d.patience = 2
	d.metricForBest = job.MetricMean

	switch method {
	case adapter.MethodLoRA:
		d.loraTargets = adapter.AllLinear
	case adapter.MethodHead: // The job ends after the fit.
		d.minSteps = 0
		d.stepLimit = 1
		d.patience = 0
	}
	return d
}

func (d defaults) forEncoder() defaults {
	d.source = "recipe standard for an encoder"
	d.perLayerDPT = true
	d.muonForDPT = true
	d.batchSize = 32
	d.epochs = 3
	d.maxSourceLength = 4096 // The encoder reads a long source in windows.
	d.tokenLimit = 1_500_000
	return d
}

// forShortDPT follows the fit of an encoder's head with a few CPU minutes of DPT.
func (d defaults) forShortDPT() defaults {
	d.source = "recipe standard for an encoder and many short texts"
	d.batchSize = 16
	d.tokenLimit = 100_000
	return d
}

// These encoders classify when no model is given.
const (
	englishEncoder      = "intfloat/e5-small-v2"
	multilingualEncoder = "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2"
)

// e5Names matches the encoders that were trained with "query: " before every text, with an
// optional revision. Their model cards recommend it for classification, but no file records it.
var e5Names = regexp.MustCompile(`^intfloat/(multilingual-)?e5-(small|base|large)(-v2)?(@.*)?$`)

// defaultSourcePrefix returns the text before each input of a task that the columns define.
func (r *resolver) defaultSourcePrefix() candidate[string] {
	if r.columnTask == nil || r.hasConversations() || r.hasTrainedTask() {
		return candidate[string]{}
	}
	return when(e5Names.MatchString(hub.NameOf(r.Model)), because("query: ", "E5 was trained with it"))
}

// maxForeignShare is the highest dataset.Training.ForeignShare for the English encoder. It is low
// because the multilingual encoder loses far less on English than the English one on anything else.
const maxForeignShare = 0.15
