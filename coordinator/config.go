package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/blobs"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/dial"
)

// Config is how a coordinator runs a job. Nothing in it changes the job's result.
type Config struct {
	Settings job.Settings
	// Serve runs the jobs that come by the queue, one after another until ctx ends, instead of one
	// of Settings. Out then has a directory for each, of its name.
	Queue bool
	// FindModel returns the directory of the model that a queue's job names, which may have to come
	// from elsewhere; nil takes the name for the directory.
	FindModel func(ctx context.Context, model string) (dir string, err error)
	// Nodes is how many workers to wait for before training starts.
	Nodes int
	// MinNodes is how many workers to go on with when others are lost.
	MinNodes int
	// Listener takes the workers' connections; the coordinator closes it.
	Listener net.Listener
	// Credentials secure the workers' connections; nil is plain text.
	Credentials credentials.TransportCredentials
	// Roles say what a certificate may do that names no role; zero is auth.DefaultPolicy.
	Roles auth.Policy

	// Out is the output directory.
	Out string
	// Overwrite lets a job take an output directory that holds another job's outputs.
	Overwrite bool
	// StateDir holds the raft log, snapshots and large trainer states; "" is Out/state.
	StateDir string
	// Replication of nil: this replica is the only one.
	Replication *replica.Replication

	// CommitEvery is the number of steps between commits; 0 is 1: every step.
	CommitEvery int64
	// CommitWindow is how many steps may run ahead of the commit.
	CommitWindow int
	// HeartbeatTimeout is the silence after which a worker is lost.
	HeartbeatTimeout time.Duration
	// StepTimeout bounds one all-reduce.
	StepTimeout time.Duration
	LogExamples bool
	// Audit is the share of the micro-batches that two workers compute, 0 to 1.
	Audit float64

	Version string
	// Flags are the program's flags as they were resolved, for job.json.
	Flags    map[string]string
	Logger   *slog.Logger
	Observer Observer // nil for none
	// Jobs is given a client of the jobs service, for what this process shows or does beside the
	// coordinator; nil is for none. Its calls go to the replica that leads, as a replica's, until
	// Run returns. Package documentation says how to look on.
	Jobs func(coordpb.JobsClient)
	// Replicas and Prompts are the same for the services of the replicas and of the prompts.
	Replicas func(coordpb.ReplicasClient)
	Prompts  func(coordpb.PromptsClient)

	// A simulation of a whole cluster puts these in place of the real thing. Zero is the real
	// thing.
	Storage Storage            // files in StateDir
	Dial    replica.DialFunc   // TCP, to the leader's port for workers
	Mark    func(point string) // called at the points that Marks names
	// FindData returns the directory of a queued job's data on this replica's machine.
	FindData func(data string) (dir string)
}

// Defaults for the timeouts in [Config].
const (
	DefaultHeartbeatTimeout = 5 * time.Second
	DefaultStepTimeout      = 10 * time.Minute
)

// setDefaults replaces zero values with their defaults and validates the result.
func (c *Config) setDefaults() error {
	c.MinNodes = cmp.Or(c.MinNodes, 1)
	c.Nodes = cmp.Or(c.Nodes, c.MinNodes)
	c.CommitEvery = max(1, c.CommitEvery)
	c.HeartbeatTimeout = cmp.Or(c.HeartbeatTimeout, DefaultHeartbeatTimeout)
	c.StepTimeout = cmp.Or(c.StepTimeout, DefaultStepTimeout)
	c.StateDir = cmp.Or(c.StateDir, filepath.Join(c.Out, "state"))
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Credentials == nil {
		c.Credentials = insecure.NewCredentials()
	}
	if c.Roles.Roleless == nil {
		c.Roles = auth.DefaultPolicy
	}
	switch {
	case c.Listener == nil:
		return errors.New("coordinator: Config.Listener is required")
	case c.Replication != nil && c.Replication.Listener == nil:
		return errors.New("coordinator: Config.Replication.Listener is required")
	case c.Out == "":
		return errors.New("coordinator: Config.Out is required")
	case c.MinNodes < 1 || c.Nodes < c.MinNodes:
		return fmt.Errorf("got a minimum of %d workers, want 1 to the initial count of %d", c.MinNodes, c.Nodes)
	case c.HeartbeatTimeout < 5*time.Millisecond || c.StepTimeout < time.Millisecond:
		return fmt.Errorf("got heartbeat timeout %v and step timeout %v, want at least 5ms and 1ms",
			c.HeartbeatTimeout, c.StepTimeout)
	case c.CommitWindow < 0:
		return fmt.Errorf("got a commit window of %d steps, want at least 0", c.CommitWindow)
	case !(c.Audit >= 0 && c.Audit <= 1):
		return fmt.Errorf("got an audit fraction of %v, want 0 to 1", c.Audit)
	}
	return nil
}

// HalfPlan is the crash point at which half of the workers have been sent a step's plan.
const HalfPlan = leader.HalfPlan

// Marks returns the crash points passed to Config.Mark, in the order in which a job reaches them.
func Marks() []string {
	return []string{
		leader.BeforePropose, leader.AfterPropose, leader.AfterCommit, leader.HalfGeneration, leader.HalfPlan,
		outputs.BeforeOutput, outputs.AfterOutput, outputs.BeforePrompts, outputs.AfterPrompts,
	}
}

// Storage is what a replica keeps: the raft log with its votes and the snapshots, and the large
// trainer states. The zero value means bolt and files in the data directory.
type Storage struct {
	replica.Storage
	// Blobs is the disk of the large trainer states.
	Blobs blobs.Disk
	// Inline is the size of the largest trainer state that entries and messages carry, in bytes; 0
	// is job.InlineState.
	Inline int
}

// openBlobs opens the large trainer states: those on Blobs, or in dir.
func (s Storage) openBlobs(dir string, logger *slog.Logger) (*blobs.Store, error) {
	if s.Blobs == nil {
		return blobs.Open(dir, logger)
	}
	return blobs.OpenOn(s.Blobs, dir, logger)
}

// inline is Inline, or what stands for 0.
func (s Storage) inline() int {
	if s.Inline == 0 {
		return job.InlineState
	}
	return s.Inline
}

// queuedStateSize stands in for the size of the trainer state, which a queue's next job decides.
const queuedStateSize = 1 << 20

// blobsName is the directory of the trainer states that are too large for the log, in StateDir.
const blobsName = "blobs"

func (c *Config) blobDir() string { return filepath.Join(c.StateDir, blobsName) }

// workerAddr is where workers and other replicas reach this one's services.
func (c *Config) workerAddr() string {
	if r := c.Replication; r != nil && r.WorkerAddr != "" {
		return r.WorkerAddr
	}
	return c.Listener.Addr().String()
}

// dialReplica connects to the services of the replica at a worker-facing address.
func (c *Config) dialReplica(addr string) (*grpc.ClientConn, error) {
	return dial.Client(addr, c.Dial, grpc.WithTransportCredentials(c.Replication.LeaderCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(coordpb.MaxMessage)))
}

// Result is how a finished job ended.
type Result struct {
	Steps       ids.Step
	Epochs      []fsm.EpochStat
	Evaluations []fsm.Evaluation
	Seconds     float64 // that the committed steps and evaluations took, of earlier runs too
	// Majority holds the metrics of the best constant answer on the evaluation split; nil for
	// several tasks and for ReCoRD.
	Majority dataset.Metrics
	// PromptStep is the step of prompt.safetensors.
	PromptStep  ids.Step
	Out         string
	StateDigest ids.Digest
	// AlreadyDone means that the data directory held the finished job.
	AlreadyDone bool
	// StoppedEarly is when and why the job finished before its last step; "" if it did not.
	StoppedEarly string
}

// StoppedError means that the job was stopped before its end and can be continued.
type StoppedError struct {
	Step, Total ids.Step
	StateDir    string
	Cause       error
}

func (e *StoppedError) Error() string {
	return fmt.Sprintf("stopped after committed step %d of %d; "+
		"the same command with data directory %s goes on from there", e.Step, e.Total, e.StateDir)
}

func (e *StoppedError) Unwrap() error { return e.Cause }

// FailedError means that the job has failed for good, because of its data, and that the log says
// so.
type FailedError = outputs.FailedError
