package browser

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var bin = flag.String("bin", "../../../../bin", "directory of the programs")

// process is one of the project's programs.
type process struct {
	*exec.Cmd
	log *logBuffer
}

// logBuffer captures a process's output.
type logBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *logBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

// start runs a program from -bin until the test ends.
func start(t *testing.T, program string, args ...string) *process {
	t.Helper()
	p := &process{exec.Command(filepath.Join(*bin, program), args...), &logBuffer{}}
	p.Stderr = p.log
	p.Stdout = p.log
	require.NoError(t, p.Start(), "run make browser-test, which builds the programs")
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			text := p.log.String()
			t.Logf("%s %s:\n%s", program, strings.Join(args, " "), text[max(0, len(text)-4000):])
		}
	})

	return p
}

func (p *process) kill() {
	_ = p.Process.Kill()
	_ = p.Wait()
}

// cluster is three replicas of a coordinator that stay after their job, and workers.
type cluster struct {
	replicas map[string]*process
	workers  map[string]*process
	pages    map[string]string // pages holds each replica's dashboard URL.
	outs     map[string]string // outs holds each replica's output directory.
	coord    string            // coord is the value for --coord.
}

// startCluster starts the replicas of a job that waits for the given number of workers.
func startCluster(t *testing.T, workers int, job ...string) *cluster {
	t.Helper()
	c := &cluster{
		replicas: map[string]*process{},
		workers:  map[string]*process{},
		pages:    map[string]string{},
		outs:     map[string]string{},
	}

	ids := []string{"a", "b", "c"}
	addrs := freeAddresses(t, 2*len(ids))
	var peers []string
	for i, id := range ids {
		peers = append(peers, id+"="+addrs[i])
	}

	c.coord = strings.Join(addrs[len(ids):], ",")
	for i, id := range ids {
		c.outs[id] = t.TempDir()
		c.replicas[id] = start(t, "dpt-coord", slices.Concat(job, []string{
			"--stay", "--id", id, "--peers", strings.Join(peers, ","),
			"--listen", addrs[len(ids)+i], "--http", "127.0.0.1:0", "--out", c.outs[id],
			"--nodes", fmt.Sprint(workers), "--election-timeout", "10s",
		})...)
	}

	for id, p := range c.replicas {
		c.pages[id] = pageOf(t, p)
	}
	return c
}

// pageOf is the address of a coordinator's dashboard.
func pageOf(t *testing.T, p *process) (page string) {
	t.Helper()
	address := regexp.MustCompile(`msg="watch in a browser.* address=(\S+)(?: url_file="?([^"\n]+))?`)
	await(t, "a dashboard", func() bool {
		found := address.FindStringSubmatch(p.log.String())
		if found != nil {
			url, _ := os.ReadFile(found[2]) // With --insecure, the page has no key and no file.
			page = cmp.Or(strings.TrimSpace(string(url)), found[1])
		}
		return found != nil
	})
	return page
}

func (c *cluster) startWorkers(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		c.workers[id] = start(t, "dpt-worker", "--coord", c.coord, "--id", id, "--threads", "1")
	}
}

// follower returns the ID of a replica other than the leader.
func (c *cluster) follower(leader string) string {
	if leader == "a" {
		return "b"
	}
	return "a"
}

// freeAddresses returns unused addresses below the ephemeral port range, so that outgoing
// connections cannot take them.
func freeAddresses(t *testing.T, n int) (list []string) {
	t.Helper()
	await(t, "free ports", func() bool {
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", 10_000+rand.IntN(20_000)))
		if err == nil {
			defer l.Close()
			if addr := l.Addr().String(); !slices.Contains(list, addr) {
				list = append(list, addr)
			}
		}
		return len(list) == n
	})

	return list
}

// leader is the id of the replica that leads.
func (c *cluster) leader(t *testing.T) (leader string) {
	t.Helper()
	await(t, "a leader", func() bool {
		for id, page := range c.pages {
			r, err := http.Get(page + "metrics")
			if err != nil {
				continue
			}
			text, _ := io.ReadAll(r.Body)
			r.Body.Close()
			if bytes.Contains(text, []byte("\ndpt_replica_leader 1\n")) {
				leader = id
				return true
			}
		}
		return false
	})

	return leader
}

// hangTimeout only detects hangs. One evaluation can take minutes on a loaded machine.
const hangTimeout = 25 * time.Minute

// await waits until done.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(hangTimeout); !done(); time.Sleep(100 * time.Millisecond) {
		require.Falsef(t, time.Now().After(end), "waited %v for %s", hangTimeout, what)
	}
}
