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
	"sync"
	"testing"

	trainerv1alpha1 "github.com/kubeflow/trainer/v2/pkg/apis/trainer/v1alpha1"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"sigs.k8s.io/json"
)

// The coordinator reports progress to Kubeflow Trainer until the job ends.
func TestTrainJobProgress(t *testing.T) {
	dir, err := programs()
	require.NoError(t, err)
	var mu sync.Mutex
	var last *trainerv1alpha1.TrainerStatus
	failed := false // The final report fails once and must be retried.

	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		var request trainerv1alpha1.UpdateTrainJobStatusRequest
		strict, jsonErr := json.UnmarshalStrict(body, &request)
		if assert.NoErrorf(t, err, "%s", body) {
			if assert.NoErrorf(t, jsonErr, "%s", body) {
				assert.Emptyf(t, strict, "%s", body)
				assert.NotNilf(t, request.TrainerStatus, "%s", body)
			}
		}

		assert.Equal(t, http.MethodPost, r.Method)
		assert.Equal(t, "/status", r.URL.Path)
		assert.Equal(t, "Bearer secret", r.Header.Get("Authorization"))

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
		require.NoError(t, os.WriteFile(filepath.Join(files, name), []byte(text), 0o600))
	}

	coord := exec.Command(filepath.Join(dir, "dpt-coord"), "--local", "--task", "cb", "--prompt-length", "4",
		"--steps", "3", "--batch-size", "4", "--eval-every", "3", "--max-target-length", "4", "--out", t.TempDir())
	coord.Env = append(os.Environ(), "KUBEFLOW_TRAINER_SERVER_URL="+server.URL+"/status",
		"KUBEFLOW_TRAINER_SERVER_CA_CERT="+filepath.Join(files, "ca.crt"),
		"KUBEFLOW_TRAINER_SERVER_TOKEN="+filepath.Join(files, "token"))
	out, err := coord.CombinedOutput()
	require.NoError(t, err)
	require.Contains(t, string(out), "not now")
	require.NotNil(t, last)
	require.NotNil(t, last.ProgressPercentage)
	require.Equal(t, int32(100), *last.ProgressPercentage)

	metrics := map[string]string{}
	for _, m := range last.Metrics {
		metrics[m.Name] = m.Value
	}
	assert.Equal(t, "3", metrics["step"])
	assert.Equal(t, "3", metrics["eval_step"])
	assert.NotEmpty(t, metrics["loss"])
	assert.NotEmpty(t, metrics["eval_accuracy"], "want those of step 3 and its evaluation")
}
