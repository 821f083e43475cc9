package dashboard

import (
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

	"github.com/dptune/dpt/cmd/internal/answer"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/serving"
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
	dir      string     // of the model that is open
	backbone *model.Backbone
	tok      tokenizer.Tokenizer
	idle     *time.Timer // closes the model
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
	prompt, err := serving.NewPrompt(file)
	if err != nil {
		return "", err
	}
	form, err := answer.FormOf(file.Metadata, "")
	if err != nil {
		return "", err
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if err := o.open(ctx, spec.Model); err != nil {
		return "", status.Errorf(codes.FailedPrecondition, "the model %s cannot be opened here: %v; "+
			"dpt predict asks the prompt where the model is", tiny.NameOf(spec.Model), redact.Message(err))
	}
	asker := answer.Asker{Tokenizer: o.tok, MaxSource: spec.MaxSourceLength, MaxTarget: spec.MaxTargetLength}
	q, err := asker.Row(form, dataset.TextRow(row))
	if err != nil {
		return "", status.Error(codes.InvalidArgument, err.Error())
	}
	batcher := serving.New(o.backbone, serving.Limits{}, nil)
	defer batcher.Close()
	replies, err := batcher.Ask(ctx, q.Query(prompt))
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s (the prompt after step %d)", answerText(q.Answer(replies[0])), found.Step), nil
}

// answerText is an answer for people: a text, or the label and the probabilities of all.
func answerText(a answer.Answer) string {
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
func (o *oracle) open(ctx context.Context, name string) error {
	logger := slog.New(slog.DiscardHandler)
	dir, err := models.Find(ctx, name, logger, io.Discard)
	if err != nil {
		return err
	}
	if o.backbone != nil && o.dir == dir {
		o.idle.Reset(modelKept)
		return nil
	}
	o.close()
	if dir == "" {
		o.tok, err = tokenizer.OpenFS(tiny.FS(), tiny.Name)
	} else if err = sysmem.Check(sizeOf(dir)); err == nil {
		o.tok, err = tokenizer.Open(dir)
	}
	if err != nil {
		return err
	}
	// The workers may compute on this machine, too.
	if o.backbone, err = model.Open(dir, model.Options{Threads: 1}); err != nil {
		return err
	}
	o.dir = dir
	o.idle = time.AfterFunc(modelKept, func() {
		o.mu.Lock()
		defer o.mu.Unlock()
		o.close()
	})
	return nil
}

// close closes the model. The caller holds mu.
func (o *oracle) close() {
	if o.backbone != nil {
		o.idle.Stop()
		_ = o.backbone.Close() // it has answered
		o.backbone = nil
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
	form, err := answer.NewForm(tasks[0], dataset.Template(spec.Template))
	if err != nil {
		return nil
	}
	return form.Fields
}
