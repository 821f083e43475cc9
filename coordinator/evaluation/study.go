package evaluation

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
)

// Study scores the chosen state of many runs. The zero value uses each run's test split.
type Study struct {
	// Rows selects other rows than a run's test split, if it has Data. The split "val" selects the rows that
	// chose each state. The runs supply the format, and Metrics adds to their metrics.
	Rows    Config
	Options model.Options
	// Open, if set, replaces [pipeline.Open]. It is called once for all adapters of one model.
	Open func(context.Context, pipeline.Config, *run.Run) (*pipeline.Pipeline, error)
}

// Score writes the [sweep.Scores] of each finished run in and below dir, unless the run has them for the
// same rows, metrics and dtype.
//
// It reads all rows before it loads a model, so that a mistake shows at once.
func (s Study) Score(ctx context.Context, dir string) error {
	s.Rows.Logger = cmp.Or(s.Rows.Logger, slog.Default())
	s.Rows.Findings = cmp.Or(s.Rows.Findings, new(dataset.Findings))
	pending, err := s.plan(ctx, dir)
	if err != nil {
		return err
	}
	s.Rows.Findings.Flush(s.Rows.Logger)

	for len(pending) > 0 {
		key := pending[0].model()
		isOther := func(c candidate) bool { return c.model() != key }
		if err := s.scoreModel(ctx, slices.DeleteFunc(slices.Clone(pending), isOther)); err != nil {
			return err
		}
		pending = slices.DeleteFunc(pending, func(c candidate) bool { return !isOther(c) })
	}
	return nil
}

// candidate is a finished run with the rows to score.
type candidate struct {
	sweep.Found
	splits []Split
}

// model is equal for runs that can share a pipeline.
func (c candidate) model() string {
	if c.Run.Spec.FineTunes() {
		return c.Dir
	}
	return c.Run.Spec.ModelDigest + c.Run.Settings.Tokenizer
}

func (c candidate) rowsDigest() string {
	var splits []*dataset.Split
	for _, split := range c.splits {
		splits = append(splits, split.Split)
	}
	return job.RowsDigest(splits)
}

func (c candidate) examples() (n int) {
	for _, split := range c.splits {
		n += split.Scored()
	}
	return n
}

func (s Study) validates() bool { return s.Rows.Split == "val" }

func (s Study) file() sweep.ScoresFile {
	if s.validates() {
		return sweep.ValidationScores
	}
	return sweep.TestScores
}

func (s Study) dtype() string { return cmp.Or(s.Options.DType, "auto") }

// load reads the test rows in the format of a run.
func (s Study) load(ctx context.Context, r *run.Run) ([]Split, error) {
	tasks, err := r.Spec.Tasks()
	if err != nil {
		return nil, err
	}

	rows := s.Rows
	rows.Run = r
	rows.Trained = true
	rows.Template = dataset.Template(r.Spec.Template)
	rows.AllowUnlabeled = true // The remedy for a single run does not apply.
	if rows.Data == "" {
		rows.Job = r.Settings
	}
	if s.validates() {
		rows.Split = r.Spec.EvalSplit
		rows.Limit = r.Spec.MaxEvalSamples
	} else if !dataset.IsDataFile(rows.Data) {
		rows.Split = "test"
	}

	tasks = rows.ForRows(tasks)
	splits, err := rows.Load(ctx, tasks)
	for _, split := range splits {
		if !split.Labeled {
			return nil, fault.Permanent(fmt.Errorf("%s has no labels; pass labeled test rows as --data", split.Title))
		}
		if !s.validates() && 2*split.Seen > len(split.Eval) {
			return nil, fault.Permanent(fmt.Errorf("%d of the %d inputs of %s were trained on, so they cannot test "+
				"the run; pass a file of other rows as --data", split.Seen, len(split.Eval), split.Title))
		}
	}
	return splits, err
}

// scoreModel scores runs of one model.
func (s Study) scoreModel(ctx context.Context, runs []candidate) error {
	first := runs[0]
	spec := first.Run.Spec
	cfg := pipeline.Config{Model: hub.NameOf(spec.Model), Options: s.Options, Logger: s.Rows.Logger}
	if spec.FineTunes() {
		cfg.Model = filepath.Join(first.Dir, "model")
		cfg.MaxSourceLength = cmp.Or(spec.MaxSourceLength, pipeline.NoTruncation)
		cfg.MaxTargetLength = spec.MaxTargetLength
	} else {
		cfg.Adapter = adapter.Find(first.Dir) // It selects the revision of the model.
	}

	var pipe *pipeline.Pipeline
	var err error
	if s.Open != nil {
		pipe, err = s.Open(ctx, cfg, first.Run)
	} else {
		pipe, err = pipeline.Open(ctx, cfg)
	}
	if err != nil {
		return fmt.Errorf("run %s: %w", first.Dir, err)
	}
	defer pipe.Close()

	message := "scoring the test rows"
	if s.validates() {
		message = "scoring the validation rows"
	}
	for i, c := range runs {
		s.Rows.Logger.Info(message, "run", filepath.Base(c.Dir), "number", i+1, "of", len(runs))
		if err := s.scoreRun(ctx, pipe, c); err != nil {
			return fmt.Errorf("run %s: %w", c.Dir, err)
		}
	}
	return nil
}

func (s Study) scoreRun(ctx context.Context, pipe *pipeline.Pipeline, c candidate) error {
	if !c.Run.Spec.FineTunes() {
		path := adapter.Find(c.Dir)
		file, err := adapter.Read(path)
		if err != nil {
			return err
		}
		if err := pipe.SetAdapter(path, file); err != nil {
			return err
		}
	}

	scores := sweep.Scores{
		StateDigest: c.Run.StateDigest, AdapterStep: c.Run.AdapterStep, RowsDigest: c.rowsDigest(),
		Examples: c.examples(), DType: s.dtype(), Numerics: pipe.Backbone().Numerics(),
	}
	for _, split := range c.splits {
		result, err := pipe.Evaluate(ctx, split.Split)
		if err != nil {
			return err
		}
		for _, path := range split.Files {
			scores.Files = append(scores.Files, filepath.Join(filepath.Base(filepath.Dir(path)), filepath.Base(path)))
		}
		unseen, _ := split.Unseen()
		scores.Unseen += unseen
		scores.Sampled = scores.Sampled || split.Sampled
		if len(c.splits) > 1 {
			result.Tally = result.Tally.OfTask(split.Task)
		}
		scores.Tally = append(scores.Tally, result.Tally...)
		scores.Metrics = append(scores.Metrics, c.qualify(split, result.Metrics)...)
		scores.Trivial.Name = split.Trivial.Name
		scores.Trivial.Metrics = append(scores.Trivial.Metrics, c.qualify(split, split.Trivial.Metrics)...)
	}
	return s.file().Write(c.Dir, &scores)
}

// qualify names the metrics of a mixture as its validation does, as in "cb.accuracy".
func (c candidate) qualify(split Split, metrics dataset.Metrics) dataset.Metrics {
	metrics = slices.Clone(metrics)
	for i := range metrics {
		if len(c.splits) > 1 {
			metrics[i].Name = split.Task.Name() + "." + metrics[i].Name
		}
	}
	return metrics
}
