package dashboard

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

const (
	// predictTimeout includes the time to load the model.
	predictTimeout   = 5 * time.Minute
	modelIdleTimeout = 5 * time.Minute
	maxInputBytes    = 1 << 20
)

// predictor runs inference with jobs' prompts. It loads a model on demand and unloads it when idle.
type predictor struct {
	prompts atomic.Pointer[coordpb.PromptsClient]
	roots   []string // roots confines the models' files, unless it is nil.

	mu       sync.Mutex // mu serializes predictions.
	key      pipelineKey
	pipeline *pipeline.Pipeline
	idle     *time.Timer
}

// pipelineKey holds the job settings that require a new pipeline when they change.
type pipelineKey struct {
	dir                  string
	maxSource, maxTarget int
}

// Confine restricts the prediction form to models below the roots or in the hub cache. Nil roots
// allow any model. Call it before Register.
func (d *Dashboard) Confine(roots []string) {
	d.predictor.roots = roots
	if client, err := hub.FromEnvironment(nil); err == nil && roots != nil {
		d.predictor.roots = append(slices.Clip(roots), client.Cache)
	}
}

// WatchPrompts sets the service that provides prompts, which enables the prediction form.
func (d *Dashboard) WatchPrompts(prompts coordpb.PromptsClient) { d.predictor.prompts.Store(&prompts) }

// servePrediction handles the prediction form and responds with plain text.
func (o *predictor) servePrediction(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxInputBytes)
	if err := r.ParseForm(); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	row := map[string]string{}
	for name, values := range r.PostForm {
		if field, is := strings.CutPrefix(name, "field."); is {
			row[field] = values[0]
		}
	}
	ctx, cancel := context.WithTimeout(r.Context(), predictTimeout)
	defer cancel()
	text, err := o.predict(ctx, r.PostFormValue("job"), row)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, text)
}

// predict runs inference on row with the job's best prompt so far.
func (o *predictor) predict(ctx context.Context, job string, row map[string]string) (string, error) {
	prompts := o.prompts.Load()
	if prompts == nil {
		return "", status.Error(codes.Unavailable, "the coordinator is starting")
	}
	found, err := (*prompts).Get(ctx, &coordpb.GetPrompt{Job: job, Step: int64(outputs.BestStep)})
	if err != nil {
		return "", err
	}
	file, spec, _, err := coordinator.TrainedPrompt(found)
	if err != nil {
		return "", err
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.open(ctx, spec.Model, spec.MaxSourceLength, spec.MaxTargetLength); err != nil {
		return "", status.Errorf(codes.FailedPrecondition, "cannot load model %s on this machine: %v; run dpt "+
			"predict where the model is available", tiny.NameOf(spec.Model), redact.Message(err))
	}
	if err := o.pipeline.SetPrompt(job, file); err != nil {
		return "", err
	}
	input, err := o.pipeline.Row(row)
	if err != nil {
		return "", status.Error(codes.InvalidArgument, err.Error())
	}
	predictions, err := o.pipeline.Predict(ctx, input)
	if err != nil {
		return "", err
	}
	text := fmt.Sprintf("%s (the prompt after step %d)", predictions[0], found.Step)
	if input.Truncated {
		text += fmt.Sprintf("; the input was truncated to %d tokens", input.Tokens())
	}
	return text, nil
}

// open loads the model unless it is already loaded. The caller must hold mu.
func (o *predictor) open(ctx context.Context, name string, maxSource, maxTarget int) error {
	logger := slog.New(slog.DiscardHandler)
	dir, err := hub.Locate(ctx, name, logger)
	if err != nil {
		return err
	}
	key := pipelineKey{dir, maxSource, maxTarget}
	if o.pipeline != nil && o.key == key {
		o.idle.Reset(modelIdleTimeout)
		return nil
	}
	o.close()
	if err := sysmem.Check(sizeOf(dir)); err != nil {
		return err
	}
	o.pipeline, err = models.OpenPipeline(ctx, pipeline.Config{
		Model:           dir,
		ModelRoots:      o.roots,
		MaxSourceLength: cmp.Or(maxSource, pipeline.NoTruncation),
		MaxTargetLength: maxTarget,
		Options:         model.Options{Threads: 1}, // Workers may share this machine.
		Logger:          logger,
	})
	if err != nil {
		return redact.Contents("model "+tiny.NameOf(name), err)
	}
	o.key = key
	o.idle = time.AfterFunc(modelIdleTimeout, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.close()
	})
	return nil
}

// close closes the model. The caller holds mu.
func (o *predictor) close() {
	if o.pipeline != nil {
		o.idle.Stop()
		_ = o.pipeline.Close()
		o.pipeline = nil
	}
}

// sizeOf estimates a model's size in bytes from its largest file.
func sizeOf(dir string) (size int64) {
	entries, _ := os.ReadDir(dir) // Loading the model reports any error.
	for _, e := range entries {
		if info, err := os.Stat(filepath.Join(dir, e.Name())); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// fieldsOf returns the input fields of a job's task, or nil if the job has no prompt.
func fieldsOf(settings []byte) []string {
	var spec job.Spec
	if json.Unmarshal(settings, &spec) != nil || spec.FineTunes() {
		return nil
	}
	tasks, err := spec.Tasks()
	if err != nil || len(tasks) == 0 {
		return nil // The task may come from a newer coordinator.
	}
	form, err := pipeline.NewSchema(tasks[0], dataset.Template(spec.Template))
	if err != nil {
		return nil
	}
	return form.Fields
}
