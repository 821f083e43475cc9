package rootcmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"slices"
	"strings"
	"testing"
	"text/tabwriter"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/dryrun"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
)

// TestGoldenSettings pins the default job of every family, task and method. After changing a
// default on purpose, rerun it with DPT_TEST_ALL=1 and -update, and review the difference.
func TestGoldenSettings(t *testing.T) {
	testutil.Extended(t)
	var got strings.Builder
	table := tabwriter.NewWriter(&got, 0, 0, 1, ' ', 0)
	fmt.Fprintln(table, goldenHeader)

	for _, c := range settingsCases(t) {
		row := "rejected" + strings.Repeat("\t-", strings.Count(goldenHeader, "\t")-1)
		if s, err := resolver.Load(t.Context(), c.request, nil); err == nil {
			if loaded, err := goldenRow(s); err == nil {
				row = loaded
			}
		}
		fmt.Fprintf(table, "%s\t%s\n", c.name, row)
	}

	require.NoError(t, table.Flush())

	const path = "testdata/settings.txt"
	if *update {
		require.NoError(t, os.WriteFile(path, []byte(got.String()), 0o644))
	}
	assert.Equal(t, string(testutil.ReadFile(t, path)), got.String())
}

// TestEntryPointsResolveAlike checks that dpt train, dpt submit and dpt sweep train the job that
// the Go API resolves, for every row of the golden table.
func TestEntryPointsResolveAlike(t *testing.T) {
	testutil.Extended(t)
	queue := startRecordingQueue(t)
	for _, c := range settingsCases(t) {
		want, err := resolver.Loader{}.Load(t.Context(), c.request)
		printed := dryRunSettings(t, c.flags(false))
		submitted := queue.record(t, "submit", append(c.flags(false), "--name", "job"))
		if err != nil {
			assert.Empty(t, printed, "%s: dpt train accepts what the Go API rejects: %v", c.name, err)
			assert.Nil(t, submitted, "%s: dpt submit accepts what the Go API rejects: %v", c.name, err)
			continue
		}

		assert.Equal(t, dryrun.FormatSettings(want)+"\n", printed, "%s: dpt train", c.name)
		assert.Equal(t, &want.Settings, submitted, "%s: dpt submit", c.name)

		// A sweep scales down its runs on the embedded model, and never skips the holdout.
		if c.request.Model != "" && !want.SkipsHoldout {
			assert.Equal(t, &want.Settings, queue.sweep(t, c), "%s: dpt sweep", c.name)
		}
	}
}

// TestPrintedSettingsRoundTrip checks, for every kind of job, that passing the values that
// --dry-run prints gives the same job.
func TestPrintedSettingsRoundTrip(t *testing.T) {
	testutil.Extended(t)
	cmd := cli.NewCommand("dpt train", "", "")
	jobflags.Bind(cmd)

	for _, c := range append(settingsCases(t), manyShortTexts(t)) {
		want, err := resolveFlags(t, c.flags(false))
		if err != nil {
			continue // TestGoldenSettings pins the rejected cases.
		}

		var printed []string
		for _, origin := range want.Effective() {
			if cmd.Has(origin.Name) {
				printed = append(printed, "--"+origin.Name+"="+origin.Value)
			}
		}
		additions := [][]string{printed}
		if c.request.Method == "" { // A single choice could change the default method.
			additions = slices.AppendSeq(additions, slices.Chunk(printed, 1))
		}

		for _, added := range additions {
			got, err := resolveFlags(t, append(c.flags(false), added...))
			if assert.NoError(t, err, "%s: %s", c.name, added) {
				assert.Equal(t, want.Settings, got.Settings, "%s: %s", c.name, added)
			}
		}
	}
}

func resolveFlags(t *testing.T, args []string) (*resolver.Resolved, error) {
	cmd := cli.NewCommand("dpt train", "", "")
	flags := jobflags.Bind(cmd)
	if err := cmd.Parse(args); err != nil {
		return nil, err
	}
	return flags.Resolve(t.Context(), slog.New(slog.DiscardHandler), io.Discard)
}

// dryRunSettings returns the table that dpt train --dry-run prints before it loads the job.
func dryRunSettings(t *testing.T, flags []string) string {
	var out firstWrite
	args := append([]string{"train", "--dry-run"}, flags...)
	cli.Run(t.Context(), cmdtest.Root(), args, cli.IO{Out: &out, Err: io.Discard})
	return string(out)
}

// firstWrite records a command's first output, and ends the command by failing.
type firstWrite string

func (w *firstWrite) Write(p []byte) (int, error) {
	*w = firstWrite(p)
	return len(p), io.ErrClosedPipe
}

// recordingQueue is a coordinator that records and then rejects each submitted job.
type recordingQueue struct {
	coordpb.UnimplementedJobsServer
	addr      string
	submitted chan []byte
}

func startRecordingQueue(t *testing.T) *recordingQueue {
	listener := testutil.Listen(t)
	queue := &recordingQueue{addr: listener.Addr().String(), submitted: make(chan []byte, 1)}
	server := grpc.NewServer()
	coordpb.RegisterJobsServer(server, queue)
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(server.Stop)
	return queue
}

func (q *recordingQueue) List(context.Context, *coordpb.ListJobs) (*coordpb.JobList, error) {
	return &coordpb.JobList{}, nil
}

func (q *recordingQueue) Submit(_ context.Context, m *coordpb.SubmitJob) (*coordpb.Job, error) {
	q.submitted <- m.Settings
	return nil, status.Error(codes.InvalidArgument, "recorded")
}

// record runs a command against the queue, and returns the settings that it submitted, or nil.
func (q *recordingQueue) record(t *testing.T, command string, flags []string) *job.Settings {
	cmdtest.RunExact(t, nil, append([]string{command, "--coord", q.addr, "--insecure"}, flags...)...)
	select {
	case request := <-q.submitted:
		s, err := job.ParseRequest(request)
		require.NoError(t, err)
		return &s
	default:
		return nil
	}
}

func (q *recordingQueue) sweep(t *testing.T, c settingsCase) *job.Settings {
	return q.record(t, "sweep", append(c.flags(true), "--preset", "custom", "--seeds", "42", "--out", t.TempDir()))
}
