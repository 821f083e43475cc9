// Package kubeflow tells Kubeflow's Trainer how a job goes, so that kubectl shows its progress in
// the status of the TrainJob. The protocol is that of version 2.2 (its proposal 2779): an HTTPS
// request with the whole status, to the address in the environment that the Trainer gives to the
// pod.
package kubeflow

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/dial"
)

// What the Trainer sets where its feature TrainJobStatus is on. The last two name files, which it
// renews.
const (
	serverVariable = "KUBEFLOW_TRAINER_SERVER_URL"
	caVariable     = "KUBEFLOW_TRAINER_SERVER_CA_CERT"
	tokenVariable  = "KUBEFLOW_TRAINER_SERVER_TOKEN"
)

const (
	interval = 5 * time.Second // between two reports
	patience = 5 * time.Second // with the Trainer's answer
	// lastTries bounds how often the last report is sent again.
	lastTries = 5
)

// Enabled reports whether a Trainer wants to hear of this process's job.
func Enabled() bool { return os.Getenv(serverVariable) != "" }

// Report tells the Trainer of the job until it is over or the coordinator ends. A Trainer that does
// not listen costs the job nothing: it is logged once, and tried again with the next report.
func Report(ctx context.Context, jobs coordpb.JobsClient, logger *slog.Logger) {
	r := reporter{logger: logger}
	w := client.Watcher{
		Request:  coordpb.WatchJob{IntervalMs: int32(interval.Milliseconds()), Points: 1},
		OnUpdate: func(u *coordpb.JobUpdate) { r.see(ctx, u) },
	}
	w.Follow(ctx, jobs)
	// The last report is what kubectl shows from now on.
	for try := 0; r.failing && try < lastTries; try++ {
		select {
		case <-time.After(time.Second):
			r.report(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// reporter is what a job has told so far. One goroutine uses it.
type reporter struct {
	logger     *slog.Logger
	job        *coordpb.Job // nil before the first
	step       *coordpb.JobStep
	evaluation *coordpb.JobEvaluation
	failing    bool // the last report did not arrive
}

func (r *reporter) see(ctx context.Context, u *coordpb.JobUpdate) {
	if u.Job == nil && len(u.Steps) == 0 && len(u.Evaluations) == 0 {
		return
	}
	if u.Job != nil {
		r.job = u.Job
	}
	if n := len(u.Steps); n > 0 {
		r.step = u.Steps[n-1]
	}
	if n := len(u.Evaluations); n > 0 {
		r.evaluation = u.Evaluations[n-1]
	}
	r.report(ctx)
}

// report sends all that is known.
func (r *reporter) report(ctx context.Context) {
	err := send(ctx, r.status(time.Now()))
	switch {
	case err != nil && !r.failing:
		r.logger.Warn("Kubeflow's Trainer does not take the progress; training goes on", "reason", err)
	case err == nil && r.failing:
		r.logger.Info("Kubeflow's Trainer takes the progress again")
	}
	r.failing = err != nil
}

// trainerStatus is the Trainer's type of this name.
type trainerStatus struct {
	ProgressPercentage        *int32    `json:"progressPercentage,omitempty"`
	EstimatedRemainingSeconds *int32    `json:"estimatedRemainingSeconds,omitempty"`
	Metrics                   []metric  `json:"metrics,omitempty"`
	LastUpdatedTime           time.Time `json:"lastUpdatedTime"`
}

type metric struct {
	Name  string `json:"name"`
	Value string `json:"value"`
}

// status is the whole of what is known: each report replaces the one before. The metrics have the
// names that they have in trainer_state.json.
func (r *reporter) status(now time.Time) trainerStatus {
	s := trainerStatus{LastUpdatedTime: now.UTC().Truncate(time.Second)}
	if total := r.job.GetTotalSteps(); total > 0 {
		percent := int32(100 * r.job.Step / total)
		s.ProgressPercentage = &percent
	}
	if left := r.job.GetSecondsLeft(); left > 0 {
		seconds := int32(min(math.Ceil(left), math.MaxInt32))
		s.EstimatedRemainingSeconds = &seconds
	}
	add := func(name string, value float64) {
		s.Metrics = append(s.Metrics, metric{name, strconv.FormatFloat(value, 'g', -1, 64)})
	}
	if r.step != nil {
		add("step", float64(r.step.Step))
		add("epoch", float64(r.step.Epoch))
		add("loss", r.step.Loss)
		add("learning_rate", r.step.LearningRate)
		add("grad_norm", r.step.GradNorm)
	}
	if e := r.evaluation; e != nil {
		add("eval_step", float64(e.Step))
		add("eval_loss", e.Loss)
		add("eval_score", e.Score)
		var metrics dataset.Metrics
		if json.Unmarshal(e.Metrics, &metrics) == nil { // a newer coordinator's may have another form
			for _, m := range metrics {
				add("eval_"+m.Name, m.Value)
			}
		}
	}
	return s
}

func send(ctx context.Context, s trainerStatus) error {
	body, err := json.Marshal(map[string]trainerStatus{"trainerStatus": s})
	if err != nil {
		return err
	}
	ca, err := os.ReadFile(os.Getenv(caVariable))
	if err != nil {
		return fmt.Errorf("%s: %w", caVariable, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(ca) {
		return fmt.Errorf("%s: found no certificate in %s, want the Trainer's CA", caVariable, os.Getenv(caVariable))
	}
	token, err := os.ReadFile(os.Getenv(tokenVariable))
	if err != nil {
		return fmt.Errorf("%s: %w", tokenVariable, err)
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv(serverVariable), bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("%s: %w", serverVariable, err)
	}
	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")
	// A connection of its own: certificates may have been renewed since the last one.
	client := dial.Web()
	client.Transport = &http.Transport{
		Proxy:             http.ProxyFromEnvironment,
		TLSClientConfig:   &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		DisableKeepAlives: true,
	}
	answer, err := client.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 200))
		return fmt.Errorf("%s: found the answer %s, want 200: %q", request.URL.Host, answer.Status, text)
	}
	return nil
}
