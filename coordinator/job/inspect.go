package job

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/tiny"
)

// Family is a kind of backbone.
type Family string

// These are the values of Family.
const (
	EncoderDecoder Family = "encoder-decoder"
	Encoder        Family = "encoder"
	Decoder        Family = "decoder"
)

func familyOf(info nn.Info) Family {
	switch {
	case info.DecoderOnly:
		return Decoder
	case info.Generates:
		return EncoderDecoder
	}
	return Encoder
}

// ModelDescription holds the properties of a model on which a job's defaults depend.
type ModelDescription struct {
	Family      Family
	Dim         int      // Dim is the model's d_model.
	LoRATargets []string // LoRATargets names the model's query and value projections.
}

// SavedAdapter describes the adapter from which a job starts.
type SavedAdapter struct {
	adapter.Shape
	Name       string // Name is the path or the name on the hub by which the user chose it.
	Path       string // Path is the adapter itself instead of its run directory, or its name on the hub.
	Model      string // Model is the base model's directory or name on the hub, if that is recorded.
	Digest     string // Digest is the SHA-256 of the tensors, in hexadecimal.
	FineTuned  bool   // FineTuned is set for a whole model, which is not an adapter.
	LinearHead bool
	Task       *SavedTask // Task is nil for an adapter of another tool, which records none.
	// Optimizer is nil if neither the adapter nor its run records it.
	Optimizer *SavedOptimizer `json:",omitempty"`
}

// QueryPrefix precedes each input of the E5 encoders.
const QueryPrefix = "query: "

// SavedTask describes the first task on which an adapter was trained.
type SavedTask struct {
	Template string
	BuiltIn  bool
	// HasQueryPrefix is set if the task's inputs start with QueryPrefix.
	HasQueryPrefix bool
	// HasPrefix is set if columns defined the task, and any text precedes them. Like the labels, the
	// text is not part of a description.
	HasPrefix bool
	// Labels is a digest, because a task may have thousands of them, and job.json records this value.
	Labels string
	// Classes holds the labels themselves if columns defined the task.
	Classes []dataset.Label `json:",omitempty"`
}

// HasLabelsOf reports whether both tasks have the same labels in the same order, or none.
func (t *SavedTask) HasLabelsOf(task dataset.Task) bool { return t.Labels == labelsDigest(task) }

func labelsDigest(task dataset.Task) string {
	return ids.Sum([]byte(strings.Join(task.LabelNames(), "\x00"))).String()
}

// HubError reports that the hub did not provide a model's config. Whether a retry can succeed depends
// on the cause, which it wraps.
type HubError struct{ error }

func (e HubError) Unwrap() error { return e.error }

// InspectModel describes a model without loading its weights. name is a directory, a name on the hub,
// or empty for the embedded model.
func InspectModel(ctx context.Context, name string, logger *slog.Logger) (ModelDescription, error) {
	var arch nn.Architecture
	var err error
	switch {
	case name == "":
		arch, err = model.ReadArchitectureFS(tiny.FS())
	case hub.IsName(name):
		arch, err = hubArchitecture(ctx, name, logger)
	default:
		arch, err = localArchitecture(name)
	}

	if err != nil {
		return ModelDescription{}, err
	}
	info := arch.Info()
	return ModelDescription{Family: familyOf(info), Dim: info.Dim, LoRATargets: info.DefaultTargets}, nil
}

func hubArchitecture(ctx context.Context, name string, logger *slog.Logger) (nn.Architecture, error) {
	client, repo, err := hub.Open(hub.Models, name, logger, nil)
	if err != nil {
		return nil, err
	}

	arch, err := client.Architecture(ctx, repo)
	if _, unsupported := errors.AsType[hub.ConfigError](err); unsupported {
		return nil, fmt.Errorf("model %s: %w", name, err)
	}
	if err != nil {
		return nil, HubError{fmt.Errorf("read the config of model %s: %w", name, err)}
	}
	return arch, nil
}

func localArchitecture(dir string) (nn.Architecture, error) {
	if err := wantDirectory(dir); err != nil {
		return nil, err
	}
	dir, err := hub.InCache(dir)
	if err != nil {
		return nil, err
	}

	arch, err := model.ReadArchitectureFS(fsutil.DirFS(dir))
	if err != nil {
		return nil, fmt.Errorf("model %s: %w", dir, err)
	}
	return arch, nil
}

func wantDirectory(dir string) error {
	const want = "want a directory with config.json and model.safetensors"
	info, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("open model %s: %w; %s", dir, fsutil.StripPath(err), want)
	}
	if info.Mode().Type() != fs.ModeDir {
		return fmt.Errorf("open model %s: is a file, %s", dir, want)
	}
	return nil
}

// InspectAdapter describes the adapter in a file or a run directory.
func InspectAdapter(path string) (*SavedAdapter, error) {
	if _, err := os.Stat(path); err != nil {
		return nil, fmt.Errorf("initial adapter %s: %w; pass the output directory of a run, or an adapter's file",
			path, fsutil.StripPath(err))
	}
	if best := adapter.InRun(path); best != "" {
		path = best
	}
	file, err := adapter.Read(path)
	if err != nil {
		return nil, err
	}
	tasks, template, err := dataset.DescribedTasks(file.Metadata)
	if err != nil {
		return nil, fmt.Errorf("initial adapter %s: %w", path, err)
	}

	saved := &SavedAdapter{
		Shape:      file.Shape(),
		Path:       path,
		Digest:     tensorsDigest(file),
		Model:      hub.NameOf(file.BaseModel()),
		FineTuned:  file.FineTuned,
		LinearHead: file.Head != nil,
		Optimizer:  savedOptimizer(file.Metadata),
	}
	if tasks != nil {
		first := tasks[0]
		saved.Task = &SavedTask{
			Template:       string(template),
			BuiltIn:        first.Embedded(),
			HasQueryPrefix: strings.HasPrefix(first.Config().Source, QueryPrefix),
			HasPrefix:      hasPrefix(first),
			Labels:         labelsDigest(first),
		}
		if first.Name() == dataset.Custom {
			saved.Task.Classes = first.Config().Labels
		}
	}
	return saved, nil
}

// hasPrefix computes SavedTask.HasPrefix. Several columns are labeled with their names, which is
// not a prefix.
func hasPrefix(task dataset.Task) bool {
	fields, _ := task.Fields(dataset.DPT) // Every task has this template.
	if task.Name() != dataset.Custom || task.Conversational() {
		return false
	}
	before, _, _ := strings.Cut(task.Config().Source, "{"+fields[0]+"}")
	return before != "" && (len(fields) == 1 || before != fields[0]+": ")
}

func tensorsDigest(file adapter.File) string {
	hash := sha256.New()
	for _, t := range append(file.Tensors("prompt"), file.Factors...) {
		hash.Write(checkpoint.F32(t.Name, t.Shape, t.Data).Data)
	}
	return hex.EncodeToString(hash.Sum(nil))
}
