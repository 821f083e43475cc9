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
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/modelref"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

const (
	// askPatience bounds the time of a question, the model's loading included.
	askPatience = 5 * time.Minute
	// modelKept is how long a model stays open after the last question to it.
	modelKept = 5 * time.Minute
	// maxQuestion bounds a question, in bytes.
	maxQuestion = 1 << 20
)

// oracle answers questions with the prompts of jobs. It opens a job's model on this machine at the
// first question, and closes it when nobody has asked for a while.
type oracle struct {
	prompts atomic.Pointer[coordpb.PromptsClient] // nil before Dashboard.WatchPrompts

	mu       sync.Mutex // held while a question is answered
	key      pipelineKey
	pipeline *pipeline.Pipeline
	idle     *time.Timer // closes the model
}

// pipelineKey holds the job settings that require a new pipeline when they change.
type pipelineKey struct {
	dir                  string
	maxSource, maxTarget int
}

// WatchPrompts gives the dashboard the service that has the jobs' prompts. Without it nobody can
// ask them.
func (d *Dashboard) WatchPrompts(prompts coordpb.PromptsClient) { d.oracle.prompts.Store(&prompts) }

// serveAnswer answers the question of a form with the best prompt so far of its job, as text.
func (o *oracle) serveAnswer(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, maxQuestion)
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
	ctx, cancel := context.WithTimeout(r.Context(), askPatience)
	defer cancel()
	text, err := o.answer(ctx, r.PostFormValue("job"), row)
	if err != nil {
		fail(w, err)
		return
	}
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	_, _ = io.WriteString(w, text) // the browser may be gone
}

// answer asks the best prompt so far of a job.
func (o *oracle) answer(ctx context.Context, job string, row map[string]string) (string, error) {
	prompts := o.prompts.Load()
	if prompts == nil {
		return "", status.Error(codes.Unavailable, "the coordinator starts, and has no prompts yet")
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
		return "", status.Errorf(codes.FailedPrecondition, "the model %s cannot be opened here: %v; "+
			"dpt predict asks the prompt where the model is", tiny.NameOf(spec.Model), redact.Message(err))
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
	return fmt.Sprintf("%s (the prompt after step %d)", answerText(predictions[0]), found.Step), nil
}

// answerText is an answer for people: a text, or the label and the probabilities of all.
func answerText(a pipeline.Prediction) string {
	if a.Probabilities == nil {
		return a.Text
	}
	var all []string
	for _, p := range a.Probabilities {
		all = append(all, fmt.Sprintf("%s %.1f %%", p.Label, 100*p.Value))
	}
	return a.Label + ": " + strings.Join(all, ", ")
}

// open opens the model of a job, unless it is open. The caller holds mu.
func (o *oracle) open(ctx context.Context, name string, maxSource, maxTarget int) error {
	logger := slog.New(slog.DiscardHandler)
	dir, err := hub.Locate(ctx, name, logger)
	if err != nil {
		return err
	}
	key := pipelineKey{dir, maxSource, maxTarget}
	if o.pipeline != nil && o.key == key {
		o.idle.Reset(modelKept)
		return nil
	}
	o.close()
	if err := sysmem.Check(sizeOf(dir)); err != nil {
		return err
	}
	o.pipeline, err = modelref.OpenPipeline(ctx, pipeline.Config{
		Model:           dir,
		MaxSourceLength: cmp.Or(maxSource, pipeline.NoTruncation),
		MaxTargetLength: maxTarget,
		Options:         model.Options{Threads: 1}, // Workers may share this machine.
		Logger:          logger,
	})
	if err != nil {
		return err
	}
	o.key = key
	o.idle = time.AfterFunc(modelKept, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.close()
	})
	return nil
}

// close closes the model. The caller holds mu.
func (o *oracle) close() {
	if o.pipeline != nil {
		o.idle.Stop()
		_ = o.pipeline.Close() // it has answered
		o.pipeline = nil
	}
}

// sizeOf is the size of a directory's largest file, which has the weights, in bytes.
func sizeOf(dir string) (size int64) {
	entries, _ := os.ReadDir(dir) // opening the model says what is wrong
	for _, e := range entries {
		if info, err := os.Stat(filepath.Join(dir, e.Name())); err == nil {
			size = max(size, info.Size())
		}
	}
	return size
}

// fieldsOf are the fields that the prompt of a job with these settings can be asked for; none if it
// has no prompt.
func fieldsOf(settings []byte) []string {
	var spec job.Spec
	if json.Unmarshal(settings, &spec) != nil || spec.FineTunes() {
		return nil
	}
	tasks, err := spec.Tasks()
	if err != nil || len(tasks) == 0 {
		return nil // a newer coordinator's
	}
	form, err := pipeline.NewSchema(tasks[0], dataset.Template(spec.Template))
	if err != nil {
		return nil
	}
	return form.Fields
}
