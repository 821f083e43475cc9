package pipeline

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strconv"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/objective"
	"github.com/dptune/dpt/model/tiny"
)

// Length limits for [Config], in tokens including </s>.
const (
	DefaultMaxSourceLength = adapter.DefaultMaxSourceLength
	DefaultMaxTargetLength = adapter.DefaultMaxTargetLength
	NoTruncation           = -1 // valid for MaxSourceLength only

	// MaxAdapterLength caps the lengths that an adapter selects. Attention takes quadratic time, so
	// only the caller may allow more.
	MaxAdapterLength = 4096
	// MaxWindowedLength caps the total length of a source's windows, which take linear time.
	MaxWindowedLength = 1 << 16
)

// BatchSize is the number of inputs per call to the backbone. Results do not depend on it.
const BatchSize = 256

// Config configures a [Pipeline]. Zero values select the defaults of "dpt predict".
type Config struct {
	// Model is a Transformers model directory, or a Hugging Face Hub name such as
	// "google-t5/t5-small[@REVISION]". Hub models are downloaded unless they are cached. It
	// defaults to the adapter's base model, and otherwise to the demo model, whose name is "embedded".
	Model string
	// ModelFS, if set, supplies the model's files. Model is then only a name for messages.
	ModelFS fs.FS
	// Adapter is a run's directory, an adapter file, a PEFT directory or a Hugging Face Hub name. If
	// empty, the base model is used.
	Adapter string
	// Tokenizer overrides the model's tokenizer. It must be the one that the adapter records, if
	// any.
	Tokenizer tokenizer.Tokenizer
	// Schema overrides the task and template that are stored in the adapter's metadata.
	Schema *Schema

	// MaxSourceLength is the length to which sources are truncated. Zero selects the adapter's, or the
	// default. A decoder-only model then reads a chat or a plain text up to its positions, within
	// MaxAdapterLength, and a last message that exceeds those is an error.
	MaxSourceLength int
	// MaxTargetLength limits the length of generated text. Zero selects the
	// adapter's, or the default.
	MaxTargetLength int
	// Defaults replaces DefaultMaxSourceLength and DefaultMaxTargetLength, unless a field is zero.
	Defaults Lengths
	// Generation selects beam search or sampling. The zero value is greedy decoding.
	Generation GenerationConfig

	// Options selects the device, engine and memory limit.
	Options model.Options
	// Logger receives warnings. If nil, [slog.Default] is used.
	Logger *slog.Logger
}

// Lengths holds limits in tokens.
type Lengths struct{ Source, Target int }

func (l Lengths) orDefaults() Lengths {
	return Lengths{Source: cmp.Or(l.Source, DefaultMaxSourceLength), Target: cmp.Or(l.Target, DefaultMaxTargetLength)}
}

// Pipeline combines a model, its tokenizer and an optional adapter. It is not safe for
// concurrent use; package serving batches concurrent requests.
type Pipeline struct {
	backbone    *model.Backbone
	pre         Preprocessor
	adapter     adapter.File
	schema      *Schema
	logger      *slog.Logger
	constraints nn.Constraints // constraints are those of the checkpoint.
	canceled    func() error   // the Err method of the current call's context, or nil
}

// Open loads the model, tokenizer and adapter, and checks that they are compatible. Canceling ctx
// aborts a download. The caller must close the pipeline.
func Open(ctx context.Context, cfg Config) (*Pipeline, error) {
	switch {
	case cfg.MaxSourceLength < NoTruncation:
		return nil, fmt.Errorf("MaxSourceLength is %d, want at least 0, or NoTruncation", cfg.MaxSourceLength)
	case cfg.MaxTargetLength < 0:
		return nil, fmt.Errorf("MaxTargetLength is %d, want at least 0", cfg.MaxTargetLength)
	}

	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	file, err := cfg.readAdapter(ctx)
	if err != nil {
		return nil, err
	}

	defaults := cfg.Defaults.orDefaults()
	p := &Pipeline{
		schema: &Schema{},
		logger: cfg.Logger,
		pre: Preprocessor{
			Encoder: objective.Encoder{
				MaxSource: max(0, cmp.Or(cfg.MaxSourceLength, defaults.Source)),
				MaxTarget: cmp.Or(cfg.MaxTargetLength, defaults.Target),
			},

			defaults:      defaults,
			defaultSource: cfg.MaxSourceLength == 0,
			defaultTarget: cfg.MaxTargetLength == 0,
			chosen:        cfg.Tokenizer != nil,
		},
	}

	if err := cfg.locateModel(ctx, file); err != nil {
		return nil, err
	}

	p.pre.Tokenizer, err = cfg.openTokenizer()
	if err != nil {
		return nil, err
	}

	interrupted := cfg.Options.Interrupted
	cfg.Options.Interrupted = func() bool {
		if p.canceled != nil && p.canceled() != nil {
			return true
		}
		return interrupted != nil && interrupted()
	}

	p.backbone, err = cfg.openBackbone()
	if err != nil {
		return nil, err
	}
	p.constraints = p.backbone.Architecture().Info().Constraints
	err = p.pre.setModel(p.backbone, cfg.Model)
	if err == nil && cfg.Adapter != "" {
		err = p.SetAdapter(cfg.Adapter, file)
	}
	if err == nil {
		err = p.pre.SetGeneration(cfg.Generation)
	}

	if err == nil && cfg.Schema != nil {
		schema := *cfg.Schema
		schema.virtualTokens = p.schema.virtualTokens
		schema.kind, err = p.objectiveFor(schema.Task)
		p.schema = &schema
	}

	if err != nil {
		return nil, errors.Join(err, p.Close())
	}
	return p, nil
}

// readAdapter resolves cfg.Adapter to a path and reads it. It returns the zero value if there is no
// adapter.
func (cfg *Config) readAdapter(ctx context.Context) (file adapter.File, err error) {
	if cfg.Adapter == "" {
		return file, nil
	}
	cfg.Adapter, err = hub.LocateAdapter(ctx, cfg.Adapter, cfg.Logger, nil)
	if err != nil {
		return file, err
	}

	file, err = adapter.Read(cfg.Adapter)
	if err != nil {
		return file, err
	}
	file.WarnIfUntrained(cfg.Logger, cfg.Adapter)
	return file, nil
}

// locateModel resolves cfg.Model to a directory, or selects the embedded model.
func (cfg *Config) locateModel(ctx context.Context, file adapter.File) (err error) {
	if cfg.ModelFS != nil {
		return nil
	}

	name := cmp.Or(cfg.Model, hub.NameOf(file.BaseModel()))
	if name == "" || name == tiny.Name {
		cfg.Model = tiny.Name
		cfg.ModelFS = tiny.FS()
		return nil
	}
	cfg.Model, err = hub.Locate(ctx, name, cfg.Logger)
	cfg.Model = hub.AsTrained(cfg.Model, file.Metadata["model_digest"], cfg.Logger)
	return err
}

// objectiveFor returns the kind of objective with which the adapter predicts a task.
func (p *Pipeline) objectiveFor(task dataset.Task) (objective.Kind, error) {
	return objective.ForAdapter(p.adapter.Head, p.schema.Task, task)
}

func (cfg Config) openTokenizer() (tokenizer.Tokenizer, error) {
	switch {
	case cfg.Tokenizer != nil:
		return cfg.Tokenizer, nil
	case cfg.ModelFS != nil:
		return tokenizer.OpenFS(cfg.ModelFS, cfg.Model)
	}
	return tokenizer.Open(cfg.Model)
}

func (cfg Config) openBackbone() (*model.Backbone, error) {
	if cfg.ModelFS != nil {
		return model.OpenFS(cfg.ModelFS, cfg.Model, cfg.Options)
	}
	return model.Open(cfg.Model, cfg.Options)
}

// SetAdapter replaces the adapter, and the schema and the tokenizer with its own, without
// reloading the model. The name identifies the adapter in messages.
func (p *Pipeline) SetAdapter(name string, file adapter.File) error {
	schemas, err := p.pre.CheckAdapter(p.backbone, name, file, p.logger)
	if err != nil {
		return err
	}

	tok, err := p.pre.TokenizerOf(name, file)
	if err != nil {
		return err
	}

	p.adapter = file
	p.schema = schemas[0]
	p.pre = p.pre.ForAdapter(file.Metadata)
	p.pre.Tokenizer = tok
	return nil
}

// CheckAdapter verifies that an untrusted adapter is valid for a model, and that its shapes,
// templates and labels are within the limits. It returns the schema of each task, or one zero
// schema if there is none. See [adapter.File.Check].
func (p Preprocessor) CheckAdapter(
	b *model.Backbone, name string, file adapter.File, logger *slog.Logger,
) ([]*Schema, error) {
	base := adapter.Model{Base: b.Base(), Name: hub.NameOf(b.Name()), Digest: b.Digest(), Fingerprint: b.Fingerprint}
	logger = logger.With("adapter", name)
	schemas, err := schemasOf(file.Metadata)
	err = cmp.Or(err, file.Check(base, logger))
	if err != nil {
		return nil, fmt.Errorf("adapter %s: %w", name, err)
	}

	for _, schema := range schemas {
		schema.virtualTokens = file.Length
		if file.Prefix != nil {
			schema.virtualTokens = file.Prefix.Length
		}
		schema.kind, err = objective.ForAdapter(file.Head, schemas[0].Task, schema.Task)
		if err != nil {
			return nil, fmt.Errorf("adapter %s: %w", name, err)
		}
	}

	if adapter.WindowLength(file.Metadata) > 0 && file.Head == nil {
		return nil, fmt.Errorf("adapter %s: it has a %s but no linear head; remove that entry from its metadata",
			name, adapter.WindowLengthKey)
	}

	for _, key := range []string{"max_source_length", "max_target_length", adapter.WindowLengthKey} {
		limit := lengthLimit(file.Metadata, key)
		if n, _ := strconv.Atoi(file.Metadata[key]); n > limit {
			logger.Warn("the adapter's length applies only up to a limit; set the maximum length to allow more",
				key, n, "limit", limit)
		}
	}

	p.warnOfGuessedLengths(file.Metadata, logger)
	return schemas, nil
}

// Backbone returns the underlying model, which is valid until Close.
func (p *Pipeline) Backbone() *model.Backbone { return p.backbone }

// Preprocessor returns the pipeline's tokenizer, length limits and decoding strategy.
func (p *Pipeline) Preprocessor() Preprocessor { return p.pre }

// Adapter returns the adapter, or the zero value if there is none. Callers must not modify it.
func (p *Pipeline) Adapter() adapter.File { return p.adapter }

// Schema returns the input fields and labels of the pipeline's task.
func (p *Pipeline) Schema() *Schema { return p.schema }

// Close releases the model.
func (p *Pipeline) Close() error { return p.backbone.Close() }

// Text returns an input that passes text to the encoder without applying a template.
func (p *Pipeline) Text(text string) *Input { return p.pre.text(p.schema, text) }

// Row returns an input that formats the fields with the task's template, as in training. It fails
// if the pipeline has no task or a field is missing.
func (p *Pipeline) Row(fields map[string]string) (*Input, error) {
	return p.pre.Row(p.schema, dataset.TextRow(fields))
}

// Chat returns an input that asks a decoder-only model for the assistant's next message.
func (p *Pipeline) Chat(messages ...tokenizer.Message) (*Input, error) {
	return p.pre.Chat(p.schema, messages)
}

// Predict returns one prediction per input, in order. A prediction does not depend on the other
// inputs. Cancellation takes effect between layers.
func (p *Pipeline) Predict(ctx context.Context, inputs ...*Input) ([]Prediction, error) {
	stopPolling := p.interruptOn(ctx)
	defer stopPolling()

	if len(inputs) > 0 {
		if err := inputs[0].objective.CheckLabels(); err != nil {
			return nil, fault.Permanent(err)
		}
	}

	truncated := 0
	maxSource := 0
	truncatedOutputs := 0
	predictions := make([]Prediction, 0, len(inputs))
	for batch := range slices.Chunk(inputs, BatchSize) {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}

		queries := make([]model.Query, len(batch))
		for i, in := range batch {
			if err := in.Check(); err != nil {
				return nil, err
			}
			if in.Truncated {
				truncated++
				maxSource = in.pre.MaxSource
			}
			q := in.Query(nil)
			queries[i] = model.Query{
				Adapter: p.adapter.Weights(), Source: q.Source, Targets: q.Targets, MaxNew: q.MaxNew,
				Search: p.withModelConstraints(q.Search),
			}
		}

		replies, err := p.backbone.Infer(queries)
		if err != nil {
			return nil, cmp.Or(context.Cause(ctx), err)
		}

		for i, reply := range replies {
			predictions = append(predictions, batch[i].Prediction(reply))
			if batch[i].AtLimit(reply) {
				truncatedOutputs++
			}
		}
	}

	p.warnTruncated(truncated, truncatedOutputs, len(inputs), maxSource)
	return predictions, nil
}

// withModelConstraints makes a model without an adapter predict as in Transformers. An adapter has a
// task of its own: a summarizer's minimum length, for example, would forbid every one-word target.
func (p *Pipeline) withModelConstraints(chosen *model.Search) *model.Search {
	if hasAdapter := p.adapter.Dim > 0; hasAdapter {
		return chosen
	}

	search := model.DefaultSearch()
	set(&search, chosen)
	search.Constraints = search.Constraints.Or(p.constraints)
	return &search
}

// interruptOn makes the backbone poll ctx until the returned function is called.
func (p *Pipeline) interruptOn(ctx context.Context) (stop func()) {
	p.canceled = ctx.Err
	return func() { p.canceled = nil }
}

func (p *Pipeline) warnTruncated(inputs, outputs, total, maxSource int) {
	if inputs > 0 {
		p.logger.Warn("inputs were truncated",
			"truncated", inputs, "inputs", total, "max_source_length", maxSource)
	}
	if outputs > 0 {
		p.logger.Warn("outputs were cut at the length limit; raise the maximum target length, or limit repetition "+
			"if they loop", "cut", outputs, "outputs", total, "max_target_length", p.pre.MaxTarget)
	}
}
