package test

import (
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	trainerv1alpha1 "github.com/kubeflow/trainer/v2/pkg/apis/trainer/v1alpha1"
	"sigs.k8s.io/json"
)

// The coordinator reports progress to Kubeflow Trainer until the job ends.
func TestTrainJobProgress(t *testing.T) {
	dir, err := programs()
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var last *trainerv1alpha1.TrainerStatus
	failed := false // The final report fails once and must be retried.
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		var request trainerv1alpha1.UpdateTrainJobStatusRequest
		strict, jsonErr := json.UnmarshalStrict(body, &request)
		if err != nil || jsonErr != nil || len(strict) > 0 || request.TrainerStatus == nil {
			t.Errorf("%s: %v %v %v", body, err, jsonErr, strict)
		}
		if r.Method != http.MethodPost || r.URL.Path != "/status" || r.Header.Get("Authorization") != "Bearer secret" {
			t.Errorf("found %s %s with %v", r.Method, r.URL, r.Header)
		}
		mu.Lock()
		defer mu.Unlock()
		final := trainerv1alpha1.Metric{Name: "eval_step", Value: "3"}
		if !failed && slices.Contains(request.TrainerStatus.Metrics, final) {
			failed = true
			http.Error(w, "not now", http.StatusServiceUnavailable)
			return
		}
		last = request.TrainerStatus
	}))
	defer server.Close()
	files := t.TempDir()
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, text := range map[string]string{"ca.crt": string(ca), "token": "secret\n"} {
		if err := os.WriteFile(filepath.Join(files, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	coord := exec.Command(filepath.Join(dir, "dpt-coord"), "--local", "--task", "cb", "--prompt-length", "4",
		"--steps", "3", "--batch-size", "4", "--eval-every", "3", "--max-target-length", "4", "--out", t.TempDir())
	coord.Env = append(os.Environ(), "KUBEFLOW_TRAINER_SERVER_URL="+server.URL+"/status",
		"KUBEFLOW_TRAINER_SERVER_CA_CERT="+filepath.Join(files, "ca.crt"),
		"KUBEFLOW_TRAINER_SERVER_TOKEN="+filepath.Join(files, "token"))
	if out, err := coord.CombinedOutput(); err != nil || !strings.Contains(string(out), "not now") {
		t.Fatalf("%v: %s", err, out)
	}
	if last == nil || last.ProgressPercentage == nil || *last.ProgressPercentage != 100 {
		t.Fatalf("found the last report %v, want 100 percent", last)
	}
	metrics := map[string]string{}
	for _, m := range last.Metrics {
		metrics[m.Name] = m.Value
	}
	if metrics["step"] != "3" || metrics["eval_step"] != "3" ||
		metrics["loss"] == "" || metrics["eval_accuracy"] == "" {
		t.Errorf("found the metrics %v, want those of step 3 and its evaluation", metrics)
	}
}
