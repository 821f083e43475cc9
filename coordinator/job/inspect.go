package job

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"
	"strconv"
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

// SavedTask describes the first task on which an adapter was trained.
type SavedTask struct {
	Template string
	BuiltIn  bool
	Name     string `json:",omitempty"`
	// Source to ListSeparator are those of a task that is not built in and has no conversations.
	Source        string `json:",omitempty"`
	Answer        string `json:",omitempty"`
	TargetList    string `json:",omitempty"`
	ListSeparator string `json:",omitempty"`
	// MaxSourceLength and MaxTargetLength are zero if the adapter does not record them.
	MaxSourceLength int `json:",omitempty"`
	MaxTargetLength int `json:",omitempty"`
	// Runs of formats 8 to 10 have stored HasQueryPrefix and HasPrefix instead of Source.
	HasQueryPrefix bool `json:",omitempty"`
	HasPrefix      bool `json:",omitempty"`
	// Labels is a digest, because a task may have thousands of them, and job.json records this value.
	Labels string
	// Classes holds the labels themselves, unless the task is built in.
	Classes []dataset.Label `json:",omitempty"`
}

// Is reports whether a config defines the same task, which then takes over the input format. That needs the
// same name, or else the same columns, and a common label unless the answers are free text.
func (t *SavedTask) Is(config dataset.TaskConfig) bool {
	switch {
	case t == nil:
		return false
	case t.Name == config.Name && t.Name != dataset.Custom:
		return true
	case t.Source == "": // It is built in, or has conversations.
		return !t.BuiltIn && config.Messages != ""
	}

	isKnown := func(label dataset.Label) bool {
		return slices.ContainsFunc(t.Classes, func(class dataset.Label) bool { return class.Data == label.Data })
	}
	hasLabels := len(t.Classes)+len(config.Labels) == 0 || slices.ContainsFunc(config.Labels, isKnown)
	return hasLabels && dataset.SameName(t.Answer, config.Answer) && dataset.SameFields(t.Source, config.Source)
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

// FindModelConfig returns the directory with a model's config, and downloads no weights. name is a
// directory, a name on the hub, or empty for the embedded model, which has no directory.
func FindModelConfig(ctx context.Context, name string, logger *slog.Logger) (dir string, err error) {
	if name == "" {
		return "", nil
	}
	if !hub.IsName(name) {
		if err := wantDirectory(name); err != nil {
			return "", err
		}
		return hub.InCache(name)
	}

	client, repo, err := hub.Open(hub.Models, name, logger, nil)
	if err != nil {
		return "", err
	}
	dir, err = client.Config(ctx, repo)
	if err != nil {
		return "", HubError{fmt.Errorf("read the config of model %s: %w", name, err)}
	}
	return dir, nil
}

// InspectModel describes the model whose directory [FindModelConfig] has returned.
func InspectModel(dir string) (ModelDescription, error) {
	files := tiny.FS()
	if dir != "" {
		files = fsutil.DirFS(dir)
	}
	arch, err := model.ReadArchitectureFS(files)
	if err != nil {
		return ModelDescription{}, fmt.Errorf("model %s: %w", hub.NameOf(dir), err)
	}
	info := arch.Info()
	return ModelDescription{Family: familyOf(info), Dim: info.Dim, LoRATargets: info.DefaultTargets}, nil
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
		saved.Task = savedTask(tasks[0], template, file.Metadata)
	}
	return saved, nil
}

func savedTask(task dataset.Task, template dataset.Template, metadata map[string]string) *SavedTask {
	saved := &SavedTask{
		Template: string(template), BuiltIn: task.Embedded(), Name: task.Name(), Labels: labelsDigest(task),
	}
	saved.MaxSourceLength, _ = strconv.Atoi(metadata["max_source_length"]) // Zero stands for a missing length.
	saved.MaxTargetLength, _ = strconv.Atoi(metadata["max_target_length"])
	if task.Embedded() || task.Conversational() {
		return saved
	}

	config := task.Config()
	saved.Source = cmp.Or(config.Templates[template].Source, config.Source)
	saved.Answer = config.Answer
	saved.TargetList = config.TargetList
	saved.ListSeparator = config.ListSeparator
	saved.Classes = slices.Clone(config.Labels)
	for i, target := range task.Labels(template) {
		saved.Classes[i].Target = target
	}
	return saved
}

func tensorsDigest(file adapter.File) string {
	hash := sha256.New()
	for _, t := range append(file.Tensors("prompt"), file.Factors...) {
		hash.Write(checkpoint.F32(t.Name, t.Shape, t.Data).Data)
	}
	return hex.EncodeToString(hash.Sum(nil))
}
