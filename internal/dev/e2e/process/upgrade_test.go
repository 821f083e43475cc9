package process

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/testutil"
)

// otherBuild builds dpt-coord with the given version string and protocol number.
func otherBuild(t *testing.T, version string, protocol int) string {
	t.Helper()
	dir := t.TempDir()
	path := filepath.Join(dir, "dpt-coord")

	args := []string{"build", "-o", path,
		"-ldflags", "-s -w -X github.com/dptune/dpt/cmd/internal/cli.version=" + version}
	if protocol != coordpb.ProtocolVersion {
		file, err := filepath.Abs("../../../../coordinator/coordpb/doc.go")
		require.NoError(t, err)
		here := fmt.Appendf(nil, "const ProtocolVersion = %d", coordpb.ProtocolVersion)
		source := testutil.ReadFile(t, file)
		require.Equalf(t, 1, bytes.Count(source, here), "%s: want %q in it once", file, here)

		other := filepath.Join(dir, "doc.go")
		overlay := filepath.Join(dir, "overlay.json")
		testutil.WriteFile(t, other,
			bytes.Replace(source, here, fmt.Appendf(nil, "const ProtocolVersion = %d", protocol), 1))
		list, err := json.Marshal(map[string]map[string]string{"Replace": {file: other}})
		require.NoError(t, err)
		testutil.WriteFile(t, overlay, list)
		args = append(args, "-overlay", overlay)
	}

	out, err := exec.Command("go", append(args, "../../../../cmd/dpt-coord")...).CombinedOutput()
	require.NoErrorf(t, err, "go %s\n%s", strings.Join(args, " "), out)
	return path
}

// awaitLog waits until the log of a process holds all texts.
func (c *chaos) awaitLog(name string, all ...string) {
	c.t.Helper()
	var log string
	for range 6000 {
		c.mu.Lock()
		log = string(c.logs[name])
		c.mu.Unlock()
		missing := false
		for _, want := range all {
			missing = missing || !strings.Contains(log, want)
		}
		if !missing {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}

	require.FailNow(c.t, fmt.Sprintf("the output of %s lacks %q:\n%s", name, all, log))
}

// Processes are replaced one at a time by the same source built with another version string. This
// tests restarts, not compatibility between releases. A protocol mismatch is rejected and logged by
// both sides.
func TestRollingUpgrade(t *testing.T) {
	testutil.Extended(t)
	t.Parallel()
	const newer, foreign = "v99.1.0", "v99.2.0"
	ours := coordpb.ProtocolVersion
	theirs := coordpb.ProtocolVersion + 1
	next := otherBuild(t, newer, ours)
	other := otherBuild(t, foreign, theirs)
	c := newChaos(t, 200)

	// Requiring all four workers keeps the job from finishing during the upgrade.
	c.flags = []string{"--min-nodes", fmt.Sprint(chaosWorkers)}
	c.dir = filepath.Join(c.dir, "upgrade")
	c.cluster()
	defer func() {
		for _, v := range c.all() {
			c.signal(v, syscall.SIGKILL)
		}
	}()
	require.True(t, c.awaitHealthy(), "the job ended before the upgrade")

	stop := func(v *victim) {
		c.signal(v, syscall.SIGTERM)
		select {
		case <-v.gone:
		case <-time.After(time.Minute):
			c.fatal("%s does not stop", v.name)
		}
	}

	t.Log("a worker of another protocol")
	absent := c.workers[0]
	stop(absent)
	addr := absent.args[1]
	mismatched := &victim{name: "mismatched", program: other,
		args: []string{"worker", "--coord", addr, "--id", "mismatched"}}
	c.start(mismatched)
	<-mismatched.gone
	want := fmt.Sprintf("worker mismatched (version %s ", foreign)
	speaks := fmt.Sprintf(") speaks protocol %d, this coordinator (version ", theirs)
	code := mismatched.cmd.ProcessState.ExitCode()
	assert.Equalf(t, 4, code, "the worker of another protocol ended with exit code %d", code)

	c.awaitLog("mismatched", want, speaks, fmt.Sprintf(") speaks %d", ours))
	c.awaitLog(c.leads().name, "worker refused", want, speaks, fmt.Sprintf(") speaks %d", ours))

	t.Log("a replica of another protocol")
	replica := c.follower()
	stop(replica)
	replica.program = other
	c.start(replica)
	c.awaitLog(replica.name, fmt.Sprintf("the peer uses protocol %d, this replica uses %d", ours, theirs))
	c.awaitLog(c.leads().name, fmt.Sprintf("the peer uses protocol %d, this replica uses %d", theirs, ours))
	stop(replica)
	replica.program = filepath.Join(programs, "dpt-coord")
	c.start(replica)
	c.start(absent)

	t.Log("the newer build, one after another")
	for i, v := range c.workers {
		require.True(t, c.awaitHealthy(), "the job ended before the upgrade")

		hurt := []*victim{v}
		if i < len(chaosIDs) {
			hurt = append(hurt, c.coords[chaosIDs[i]])
		}

		for _, v := range hurt {
			_ = v.cmd.Process.Signal(syscall.SIGTERM) // Interrupt it during a step.
		}

		for _, v := range hurt {
			stop(v)
			v.program = next
			if v == c.workers[i] {
				v.args = append([]string{"worker"}, v.args...)
			}
			c.start(v)
		}
	}

	for _, id := range chaosIDs {
		c.checkOutputs(id)
		var job struct {
			Version string `json:"version"`
		}
		require.NoErrorf(t, json.Unmarshal(testutil.ReadFile(t, c.dir, id, "job.json"), &job), "replica %s", id)
		assert.Truef(t, strings.HasPrefix(job.Version, newer+" "),
			"replica %s: job.json was written by version %q, want %s", id, job.Version, newer)
	}
}
