package kubeflow

import (
	"encoding/pem"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/testutil"
)

func TestReportRecoversAfterTokenRotation(t *testing.T) {
	var received, log testutil.Output
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer new" {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		_, _ = io.Copy(&received, r.Body)
	}))
	defer server.Close()

	ca := filepath.Join(t.TempDir(), "ca")
	token := filepath.Join(t.TempDir(), "token")
	testutil.WriteFile(t, ca, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	testutil.WriteFile(t, token, []byte("old"))
	t.Setenv(serverVariable, server.URL)
	t.Setenv(caVariable, ca)
	t.Setenv(tokenVariable, token)

	r := reporter{logger: slog.New(slog.NewTextHandler(&log, nil))}
	r.update(t.Context(), &coordpb.JobUpdate{Job: &coordpb.Job{Step: 1, TotalSteps: 4, SecondsLeft: 1.5}})
	r.update(t.Context(), &coordpb.JobUpdate{Steps: []*coordpb.JobStep{{Step: 1, Loss: 0.5}}})
	testutil.WriteFile(t, token, []byte("new\n"))
	r.update(t.Context(), &coordpb.JobUpdate{Evaluations: []*coordpb.JobEvaluation{{Metrics: []byte(`{"f1":80}`)}}})

	for _, want := range []string{
		`"progressPercentage":25`, `"estimatedRemainingSeconds":2`, `"loss","value":"0.5"`, `"eval_f1","value":"80"`,
	} {
		assert.Contains(t, received.String(), want)
	}
	assert.False(t, r.failing)
	assert.Equal(t, 1, strings.Count(log.String(), "level=WARN"))
}
