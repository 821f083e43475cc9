package auth_test

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/worker"
)

// quickJob takes well under a second.
func quickJob(t *testing.T) job.Settings {
	t.Helper()
	s := job.PaperSettings()
	s.Model = modeltest.Dir(t)
	s.Task = "rte"
	s.PromptLength = 4
	s.Bottleneck = 2
	s.Shots = 12
	s.Epochs = 4
	s.BatchSize = 4
	s.MicroBatch = 1
	s.MaxSourceLength = 32
	s.MaxTargetLength = 4
	s.EvalEvery = -1

	return s
}

// run is a coordinator with its workers, in this process.
type run struct {
	t     *testing.T
	out   string
	addr  string
	steps chan ids.Step
	ended chan error
	wg    sync.WaitGroup
}

func coordinate(t *testing.T, settings job.Settings, conf *auth.Transport, nodes int, log *slog.Logger) *run {
	t.Helper()
	testutil.Watchdog(t)
	l := testutil.Listen(t)
	r := &run{
		t: t, out: t.TempDir(), addr: l.Addr().String(),
		steps: make(chan ids.Step, 1024), ended: make(chan error, 1),
	}
	ctx, stop := context.WithCancel(context.Background())

	r.wg.Go(func() {
		_, err := coordinator.Run(ctx, coordinator.Config{
			Settings: settings, Nodes: nodes, MinNodes: 1, Listener: l, Out: r.out, CommitWindow: 1,
			HeartbeatTimeout: 5 * time.Second, StepTimeout: time.Minute, Version: "test", Logger: log,
			Observer:    coordinator.Observer{Step: func(s fsm.StepRecord) { r.steps <- s.Step }},
			Credentials: conf.ServerCredentials("workers"),
		})
		r.ended <- err
	})

	t.Cleanup(func() { stop(); r.wg.Wait() })
	return r
}

// workerConfig is the configuration of a worker for the run, with its connections secured by conf.
func (r *run) workerConfig(conf *auth.Transport, id string, log *slog.Logger) worker.Config {
	return worker.Config{
		Coordinators: []string{r.addr}, ID: id, Listener: testutil.Listen(r.t),
		Options: model.Options{Threads: 1}, Version: "test", Logger: log,
		Credentials: worker.Credentials{
			Coordinator:     conf.ClientCredentials("the coordinator", false),
			AllReduceServer: conf.ServerCredentials("the all-reduce"),
			AllReduceClient: conf.ClientCredentials("the all-reduce peer", true),
		},
	}
}

func (r *run) work(conf *auth.Transport, id string, log *slog.Logger) (stop context.CancelFunc, ended <-chan error) {
	ctx, stop := context.WithCancel(context.Background())
	r.t.Cleanup(stop)
	out := make(chan error, 1)
	cfg := r.workerConfig(conf, id, log)
	r.wg.Go(func() { out <- worker.Run(ctx, cfg) })
	return stop, out
}

func (r *run) prompt() []byte {
	r.t.Helper()
	require.NoError(r.t, await(r.t, r.ended, "the job to end"), "coordinator")
	return testutil.ReadFile(r.t, r.out, "adapter.safetensors")
}

// await receives a value, with a generous timeout to detect hangs.
func await[T any](t *testing.T, from <-chan T, what string) (v T) {
	t.Helper()
	select {
	case v = <-from:
	case <-time.After(2 * time.Minute):
		require.FailNow(t, "timed out waiting for "+what)
	}
	return v
}

func TestTLSDoesNotChangeResults(t *testing.T) {
	var log auth.LogBuffer
	settings := quickJob(t)
	plain := coordinate(t, settings, auth.Plain(log.Logger()), 1, log.Logger())
	_, ended := plain.work(auth.Plain(log.Logger()), "alone", log.Logger())
	want := plain.prompt()
	require.NoError(t, await(t, ended, "the worker"))

	ca := auth.NewCA(t, "ca")
	other := auth.NewCA(t, "other")
	c := auth.NewClock()
	cf := auth.WriteFiles(t, auth.NewLeaf(t, ca, "coordinator", auth.Start), ca)
	conf := auth.MustOpen(t, cf, c, &log)

	r := coordinate(t, settings, conf, 3, log.Logger())
	var workers []<-chan error
	var first context.CancelFunc
	for i, id := range []string{"a", "b", "c"} {
		files := auth.WriteFiles(t, auth.NewLeaf(t, ca, id, auth.Start), ca)
		stop, ended := r.work(auth.MustOpen(t, files, c, &log), id, log.Logger())
		if i == 0 {
			first = stop
			foreign := auth.MustOpen(t, auth.WriteFiles(t, auth.NewLeaf(t, other, "foreign", auth.Start), other,
				ca), c, &log)
			await(t, r.refuses(foreign, &log, "does not know the CA that signed this program's certificate"),
				"the refusal of a foreign worker")
			await(t, r.refuses(auth.Plain(log.Logger()), &log, "requires TLS; configure"),
				"the refusal of a worker without TLS")
		} else {
			workers = append(workers, ended)
		}
	}

	for await(t, r.steps, "a step") < 3 {
	}

	// Rotate the coordinator's certificate and replace a worker during the job.
	cf.Replace(t, auth.NewLeaf(t, ca, "coordinator-2", auth.Start), ca)
	first()

	// The job may finish before the new worker joins.
	r.work(auth.MustOpen(t, auth.WriteFiles(t, auth.NewLeaf(t, ca, "d", auth.Start), ca), c, &log), "d", log.Logger())
	assert.Equal(t, want, r.prompt(), "adapter.safetensors differs from that of a run without TLS")

	for _, ended := range workers {
		assert.NoError(t, await(t, ended, "a worker"), "worker")
	}
}

// refuses runs a worker that must be rejected, and checks its error and the coordinator's log.
func (r *run) refuses(conf *auth.Transport, log *auth.LogBuffer, want string) <-chan struct{} {
	done := make(chan struct{})
	before := strings.Count(log.String(), `msg="connection refused" port_for=workers`)
	_, ended := r.work(conf, "refused", log.Logger())
	go func() {
		defer close(done)
		err := <-ended
		if assert.ErrorContains(r.t, err, want) {
			assert.Truef(r.t, strings.HasPrefix(err.Error(), "coordinator "+r.addr),
				"the refused worker ends with %v", err)
		}

		refusals := func() int { return strings.Count(log.String(), `msg="connection refused" port_for=workers`) }
		for i := 0; i < 6000 && refusals() == before; i++ { // The log record may follow the rejection.
			time.Sleep(10 * time.Millisecond)
		}
		assert.NotEqual(r.t, before, refusals(), "the coordinator does not log the refusal")
	}()

	return done
}

// A rejected all-reduce handshake ends the generation and is reported to the coordinator.
func TestPeerRejectionIsReported(t *testing.T) {
	ca := auth.NewCA(t, "ca")
	var log auth.LogBuffer
	conf := auth.MustOpen(t, auth.WriteFiles(t, auth.NewLeaf(t, ca, "a", auth.Start), ca), auth.NewClock(), &log)
	r := coordinate(t, quickJob(t), conf, 2, log.Logger())
	r.work(conf, "a", log.Logger())
	ctx, stop := context.WithCancel(context.Background())
	t.Cleanup(stop)

	r.wg.Go(func() {
		// This worker uses TLS for its session but not for its all-reduce port.
		cfg := r.workerConfig(conf, "b", log.Logger())
		cfg.Credentials.AllReduceServer = auth.Plain(log.Logger()).ServerCredentials("the all-reduce")
		_ = worker.Run(ctx, cfg)
	})

	logged := func() bool {
		for line := range strings.Lines(log.String()) {
			if strings.Contains(line, "quarantined after all-reduce") && strings.Contains(line, "does not speak TLS") {
				return true
			}
		}
		return false
	}

	testutil.Eventually(t, "the reason in the coordinator's log", logged)
	assert.Truef(t, log.Await(`msg="connection refused" to="the all-reduce peer"`),
		"the worker does not log it: %s", &log)
}

// Workers verify the dialed or configured server name, even if the certificate is valid for the IP
// address.
func TestClusterByName(t *testing.T) {
	var log auth.LogBuffer
	ca := auth.NewCA(t, "ca")
	c := auth.NewClock()
	conf := auth.MustOpen(t, auth.WriteFiles(t, auth.NewLeaf(t, ca, "trainer.test", auth.Start), ca), c, &log)

	r := coordinate(t, quickJob(t), conf, 3, log.Logger())
	_, port, _ := net.SplitHostPort(r.addr)
	work := func(id, host string, names map[auth.Role]string) <-chan error {
		secure := auth.MustOpen(t, auth.WriteFiles(t, auth.NewLeaf(t, ca, id+".test", auth.Start), ca), c, &log)
		secure.SetServerNames(names)
		cfg := r.workerConfig(secure, id, log.Logger())
		cfg.Credentials.Coordinator = secure.ForPeer(auth.Replica).ClientCredentials("the coordinator", false)
		cfg.Credentials.AllReduceClient = secure.ForPeer(auth.Worker).ClientCredentials("the all-reduce peer", true)
		cfg.Coordinators = []string{host + ":" + port}
		cfg.Lookup = func(context.Context, string) ([]string, error) { return []string{"::1", "127.0.0.1"}, nil }
		ended := make(chan error, 1)
		ctx, stop := context.WithCancel(context.Background())
		t.Cleanup(stop)
		r.wg.Go(func() { ended <- worker.Run(ctx, cfg) })

		return ended
	}

	// One address is unreachable and the other fails verification, so the worker logs the reason
	// and retries.
	work("x", "other.test", nil)
	assert.Truef(t, log.Await("no coordinator available; retrying", "other.test:"+port),
		"the log omits the rejected name: %s", &log)
	assert.Truef(t, log.Await("certificate is valid for trainer.test, localhost, not other.test"),
		"the log does not say which name was refused: %s", &log)

	work("y", "trainer.test", map[auth.Role]string{auth.Replica: "coordinator.test"})
	assert.Truef(t, log.Await("certificate is valid for trainer.test, localhost, not coordinator.test"),
		"the log does not say which role's name was refused: %s", &log)

	all := []<-chan error{
		work("a", "trainer.test", nil),
		work("b", "other.test", map[auth.Role]string{auth.Replica: "trainer.test"}),
		work("c", "10.0.0.9.test", map[auth.Role]string{auth.Replica: "trainer.test"}),
	}
	r.prompt()
	for _, ended := range all {
		assert.NoError(t, await(t, ended, "a worker"))
	}
}
