// Package kubeflow reports training progress to Kubeflow Trainer, which shows it in the TrainJob
// status. It implements the protocol of Trainer 2.2 (KEP-2779).
package kubeflow

import (
	"bytes"
	"cmp"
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

// Trainer sets these variables if the TrainJobStatus feature is enabled. It rotates the CA and
// token files.
const (
	serverVariable = "KUBEFLOW_TRAINER_SERVER_URL"
	caVariable     = "KUBEFLOW_TRAINER_SERVER_CA_CERT"
	tokenVariable  = "KUBEFLOW_TRAINER_SERVER_TOKEN"
)

const (
	interval       = 5 * time.Second
	requestTimeout = 5 * time.Second
	// finalRetries limits the retries of the final report.
	finalRetries = 5
)

// Enabled reports whether Trainer has requested progress reports.
func Enabled() bool { return os.Getenv(serverVariable) != "" }

// Report sends progress until the job or the coordinator ends. Failures are logged once per outage
// and do not affect training.
func Report(ctx context.Context, jobs coordpb.JobsClient, logger *slog.Logger) {
	r := reporter{logger: logger}
	w := client.Watcher{
		Request:  coordpb.WatchJob{IntervalMs: int32(interval.Milliseconds()), Points: 1},
		OnUpdate: func(u *coordpb.JobUpdate) { r.update(ctx, u) },
	}

	w.Follow(ctx, jobs)
	// Retry the final report, because no later one will replace it.
	for try := 0; r.failing && try < finalRetries; try++ {
		select {
		case <-time.After(time.Second):
			r.report(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// reporter accumulates a job's latest state.
type reporter struct {
	logger     *slog.Logger
	job        *coordpb.Job
	step       *coordpb.JobStep
	evaluation *coordpb.JobEvaluation
	failing    bool // failing is set if the last report failed.
}

func (r *reporter) update(ctx context.Context, u *coordpb.JobUpdate) {
	if u.Job == nil && len(u.Steps) == 0 && len(u.Evaluations) == 0 {
		return
	}
	if u.Job != nil {
		r.job = u.Job
	}

	if n := len(u.Steps); n > 0 {
		r.step = u.Steps[n-1]
	}
	r.step = cmp.Or(r.job.GetComputed(), r.step)
	if n := len(u.Evaluations); n > 0 {
		r.evaluation = u.Evaluations[n-1]
	}
	r.report(ctx)
}

func (r *reporter) report(ctx context.Context) {
	err := send(ctx, r.status(time.Now()))
	switch {
	case err != nil && !r.failing:
		r.logger.Warn("failed to report progress to Kubeflow Trainer; training continues", "reason", err)
	case err == nil && r.failing:
		r.logger.Info("progress reports to Kubeflow Trainer resumed")
	}
	r.failing = err != nil
}

// trainerStatus mirrors the Kubeflow API type.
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

// status builds a complete report. Metric names match trainer_state.json.
func (r *reporter) status(now time.Time) trainerStatus {
	current := trainerStatus{LastUpdatedTime: now.UTC().Truncate(time.Second)}
	if total := r.job.GetTotalSteps(); total > 0 {
		percent := int32(100 * r.job.Progress() / total)
		current.ProgressPercentage = &percent
	}
	if left := r.job.GetSecondsLeft(); left > 0 {
		seconds := int32(min(math.Ceil(left), math.MaxInt32))
		current.EstimatedRemainingSeconds = &seconds
	}

	add := func(name string, value float64) {
		current.Metrics = append(current.Metrics, metric{name, strconv.FormatFloat(value, 'g', -1, 64)})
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
		if json.Unmarshal(e.Metrics, &metrics) == nil {
			for _, m := range metrics {
				add("eval_"+m.Name, m.Value)
			}
		}
	}

	return current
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

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()

	request, err := http.NewRequestWithContext(ctx, http.MethodPost, os.Getenv(serverVariable), bytes.NewReader(body))
	if err != nil {
		return fmt.Errorf("%s: %w", serverVariable, err)
	}

	request.Header.Set("Authorization", "Bearer "+strings.TrimSpace(string(token)))
	request.Header.Set("Content-Type", "application/json")

	// Use a new connection, because the certificates may have been rotated.
	client := dial.Web()
	client.Transport = &http.Transport{
		Proxy:             http.ProxyFromEnvironment,
		TLSClientConfig:   &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12},
		DisableKeepAlives: true,
	}

	resp, err := client.Do(request)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 200))
		return fmt.Errorf("%s: got status %s, want 200: %q", request.URL.Host, resp.Status, text)
	}
	return nil
}
