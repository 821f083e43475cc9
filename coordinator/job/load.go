package job

import (
	"cmp"
	"fmt"
	"log/slog"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
	"github.com/dptune/dpt/model/t5"
	"github.com/dptune/dpt/model/tiny"
)

// Load validates the settings and reads the model, tokenizer, data and initial prompt that they
// refer to.
func Load(s Settings, logger *slog.Logger) (*Job, error) { return loadIn(nil, s, logger) }

func loadIn(roots fsutil.Roots, s Settings, logger *slog.Logger) (*Job, error) {
	if err := s.Validate(); err != nil {
		return nil, err
	}
	if !s.hasPrompt() {
		s.PromptLength = 0
	}

	m, err := openCheckpoint(roots, s.Model)
	if err != nil {
		return nil, redact.Contents("model "+s.Model, err)
	}
	defer m.Close()
	job := &Job{Roots: roots}
	config, err := job.checkModel(s, m)
	if err != nil {
		return nil, redact.Contents("model "+tiny.NameOf(s.Model), err)
	}
	if err := job.loadTokenizer(s); err != nil {
		return nil, err
	}

	train, err := job.loadData(&s, logger)
	if err != nil {
		return nil, err
	}
	if err := job.checkTokens(s, train, logger); err != nil {
		return nil, err
	}
	if job.planner, err = newPlanner(s, train); err != nil {
		return nil, err
	}

	job.Spec = resolveSpec(s, train, job.planner.sampler.StepsPerEpoch())
	job.Spec.TaskConfigs = describe(job.Tasks)
	job.Spec.Model, job.Spec.ModelDigest = job.ModelPath, job.ModelDigest.String()
	job.Spec.TokenizerDigest = ids.Digest(job.Tokenizer.Digest()).String()
	job.Spec.Dim = config.DModel
	if err := job.specifyEvaluation(s); err != nil {
		return nil, err
	}
	if err := job.specifyAdapter(s, train, config, m); err != nil {
		return nil, err
	}
	if s.Bottleneck == 0 {
		job.Spec.Bottleneck = prompt.DefaultBottleneck(s.Method, config.DModel, s.PromptLength)
	}
	if job.Spec.FineTunes() || s.Model != "" {
		if err := job.readExportedFiles(); err != nil {
			return nil, err
		}
	}
	return job, job.initialize(s, m)
}

// checkModel validates the model's tensors against its config and sets the job's model fields.
func (j *Job) checkModel(s Settings, m *checkpoint.Model) (config t5.Config, err error) {
	if config, err = t5.ParseConfig(m.Config()); err != nil {
		return config, fmt.Errorf("model %s: %w", tiny.NameOf(s.Model), err)
	}
	if err := t5.Check(config, m); err != nil {
		return config, fmt.Errorf("model %s: %w", tiny.NameOf(s.Model), err)
	}
	j.ModelConfig, j.vocabulary = m.Config(), config.VocabSize
	digest, err := m.Digest()
	if err != nil {
		return config, err
	}
	j.ModelDigest = digest
	if s.Model != "" {
		if j.ModelPath, err = filepath.Abs(s.Model); err != nil {
			return config, fmt.Errorf("model %s: %w", s.Model, err)
		}
	}
	return config, nil
}

// loadTokenizer opens the tokenizer and checks that its vocabulary fits the model's.
func (j *Job) loadTokenizer(s Settings) (err error) {
	if j.Tokenizer, err = openTokenizer(j.Roots, s); err != nil {
		return redact.Contents("tokenizer "+cmp.Or(s.Tokenizer, tiny.NameOf(s.Model)), err)
	}
	if have, room := j.Tokenizer.VocabSize(), j.vocabulary; have > room {
		return fmt.Errorf("tokenizer has %d ids, model %s embeds %d; use the model's own tokenizer",
			have, tiny.NameOf(s.Model), room)
	}
	return nil
}

func openTokenizer(roots fsutil.Roots, s Settings) (tokenizer.Tokenizer, error) {
	if path := cmp.Or(s.Tokenizer, s.Model); path != "" {
		return tokenizer.OpenPathIn(roots, path)
	}
	return tokenizer.OpenFS(tiny.FS(), "embedded model")
}

// resolveSpec returns the part of the spec that the settings and the training data determine.
func resolveSpec(s Settings, train *training, stepsPerEpoch int64) Spec {
	total := train.totalSteps(s, stepsPerEpoch)
	adam := optim.NewAdamW(s.LR, s.WeightDecay)
	return Spec{
		Task:            train.name,
		Template:        string(train.template),
		Mixture:         train.mixture,
		MixtureLimit:    train.limit,
		TrainDigest:     train.digest.String(),
		TrainExamples:   train.size(),
		Shots:           s.Shots,
		Method:          s.Method,
		PromptLength:    s.PromptLength,
		Bottleneck:      s.Bottleneck,
		InitFrom:        s.initFrom(),
		InitStd:         s.InitStd,
		Epochs:          s.Epochs,
		StepsPerEpoch:   stepsPerEpoch,
		Steps:           total,
		BatchSize:       s.BatchSize,
		MicroBatch:      s.MicroBatch,
		LR:              adam.LR,
		WarmupSteps:     optim.WarmupSteps(s.Warmup, total),
		WeightDecay:     adam.WeightDecay,
		Beta1:           adam.Beta1,
		Beta2:           adam.Beta2,
		Epsilon:         adam.Eps,
		MaxGradNorm:     s.MaxGradNorm,
		MaxSourceLength: s.MaxSourceLength,
		MaxTargetLength: s.MaxTargetLength,
		Seed:            s.Seed,
		EvalEvery:       s.EvalEvery,
		EvalFirst:       s.EvalFirst,
		Patience:        s.Patience,
		MetricForBest:   s.MetricForBest,
	}
}

// specifyEvaluation sets the evaluation fields of the spec. Without an evaluation split, it
// disables evaluation.
func (j *Job) specifyEvaluation(s Settings) error {
	if j.Untuned != nil {
		j.Spec.UntunedTemplate = string(j.Untuned.Splits[0].Template)
	}
	if len(j.Eval.Splits) > 0 {
		j.Spec.EvalSplit = j.Eval.Splits[0].Name
		j.Spec.EvalExamples = j.Eval.Len()
		var digests []ids.Digest
		for _, s := range j.Eval.Splits {
			digests = append(digests, s.Digest)
		}
		j.Spec.EvalDigest = digestOf(digests).String()
		if s.EvalEvery == 0 && s.EvalCount > 0 {
			n := max(1, min(s.EvalCount, j.Spec.Steps*int64(s.BatchSize)/int64(j.Eval.Len())))
			j.Spec.EvalEvery = (j.Spec.Steps + n - 1) / n
		}
		return nil
	}
	if s.Patience > 0 {
		return &SettingError{
			Name:  "patience",
			Found: fmt.Sprint(s.Patience),
			Want:  "0, as the data has no split to evaluate",
		}
	}
	j.Spec.EvalEvery, j.Spec.EvalFirst = -1, false
	return nil
}

// openCheckpoint opens the model in dir, or the embedded model if dir is empty.
func openCheckpoint(roots fsutil.Roots, dir string) (*checkpoint.Model, error) {
	if dir == "" {
		return tiny.Open()
	}
	return checkpoint.OpenModelIn(roots, dir)
}
