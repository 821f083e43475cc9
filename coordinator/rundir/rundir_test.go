package rundir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

func TestReadKilledRun(t *testing.T) {
	r := Reader{Dir: t.TempDir()}
	if _, err := r.Read(t.Context()); !errors.Is(err, ErrNoRuns) {
		t.Errorf("empty directory: got %v, want ErrNoRuns", err)
	}
	dir := filepath.Join(r.Dir, "cb")
	if err := os.Mkdir(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), []byte(`{"status":"running","step":1}`))
	testutil.WriteFile(t, filepath.Join(dir, "metrics.jsonl"), []byte(`{"step":1,"loss":2}`+"\n"))

	s, err := r.Read(t.Context(), "cb")
	if err != nil || s.Latest().GetStatus() != outputs.Stopped {
		t.Fatalf("got %v, %v; want a stopped job", s, err)
	}
	if _, err := r.Read(t.Context(), "rte"); !errors.As(err, new(*client.NotFoundError)) {
		t.Errorf("unknown job: got %v, want a NotFoundError", err)
	}
	u, err := client.CurrentState(t.Context(), r.JobsClient(), &coordpb.WatchJob{})
	if err != nil || len(u.Steps) != 1 || u.Steps[0].Loss != 2 {
		t.Errorf("got update %v, %v; want the recorded step", u, err)
	}
	if _, err := r.JobsClient().Cancel(t.Context(), &coordpb.CancelJob{}); status.Code(err) != codes.Unimplemented {
		t.Errorf("Cancel: got %v, want Unimplemented", err)
	}
}
