package commands_test

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/testutil"
)

const clusterSecret = "5c1f0e7ab94d2386f7a0c3e19b5d8842"

// runningCoordinator is a dpt-coord without workers.
type runningCoordinator struct {
	t             *testing.T
	addr, logFile string
	stop          func()
}

func startCoordinator(t *testing.T, out string, args ...string) *runningCoordinator {
	c := startListening(t, out, args...)
	c.await(`(add a worker|can join with)`)
	return c
}

// startListening is like startCoordinator, but does not wait for the job to start.
func startListening(t *testing.T, out string, args ...string) *runningCoordinator {
	args = append(args, "--out", out)
	if !slices.Contains(args, "--listen") {
		args = append(args, "--listen", "127.0.0.1:0")
	}
	c := startLogging(t, commands.Coordinator(), args...)
	c.addr = c.await(`listening for workers" address=(\S+) `)
	return c
}

// startLogging runs a service with both of its outputs in one file, as nohup does.
func startLogging(t *testing.T, cmd *cli.Command, args ...string) *runningCoordinator {
	testutil.Watchdog(t)
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	require.NoError(t, err)

	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() {
		defer log.Close()
		cli.Run(ctx, cmd, args, cli.IO{Out: log, Err: log})
	})
	c := &runningCoordinator{t: t, logFile: log.Name(), stop: func() {
		cancel()
		running.Wait()
	}}
	t.Cleanup(c.stop)
	return c
}

// startFinishedCoordinator returns a coordinator that stays after its job, whose files are written.
func startFinishedCoordinator(t *testing.T, args ...string) *runningCoordinator {
	c := startCoordinator(t, t.TempDir(), append(slices.Clone(args), "--stay")...)
	worker := []string{"dpt-worker", "--coord", c.addr}
	if slices.Contains(args, "--insecure") {
		worker = append(worker, "--insecure")
	}
	mustFinish(t, worker)
	c.await(`(Done: )`)
	return c
}

// await returns the first group of a pattern once it occurs in the log.
func (c *runningCoordinator) await(pattern string) string {
	var match [][]byte
	testutil.Eventually(c.t, pattern, func() bool {
		match = regexp.MustCompile(pattern).FindSubmatch(testutil.ReadFile(c.t, c.logFile))
		return match != nil
	})
	return string(match[1])
}

// run returns both outputs of a client command.
func (c *runningCoordinator) run(command string) string {
	_, out, errs := cmdtest.RunExact(c.t, nil, testutil.Fields(command+" --coord "+c.addr)...)
	return out + errs
}

// readPrivate returns the line in a file that the log names, and checks that others cannot read it.
func (c *runningCoordinator) readPrivate(pattern string) string {
	path := strings.Trim(c.await(pattern+`\n`), `"'`)
	info, err := os.Stat(path)
	require.NoError(c.t, err)
	assert.Equal(c.t, os.FileMode(0o600), info.Mode())
	return strings.TrimSpace(string(testutil.ReadFile(c.t, path)))
}

func becomeAnotherUser(t *testing.T) { t.Setenv("DPT_TLS_DIR", t.TempDir()) }

func TestAnotherUserIsRefused(t *testing.T) {
	c := startCoordinator(t, t.TempDir(), "--dashboard")
	assert.Contains(t, c.run("status"), "Status")

	printed := c.readPrivate(`url_file=(.*)`)
	address, _, _ := strings.Cut(printed, "key/")
	for _, page := range []string{"static/dashboard.css", "metrics"} {
		for base, want := range map[string]int{address: 403, address + "key/x/": 403, printed: 200} {
			response, err := http.Get(base + page)
			require.NoError(t, err)
			response.Body.Close()
			assert.Equal(t, want, response.StatusCode, base+page)
			assert.Empty(t, response.Cookies(), "a browser would send them to other ports")
			assert.Equal(t, "no-referrer", response.Header.Get("Referrer-Policy"))
		}
	}

	becomeAnotherUser(t)
	assert.Contains(t, c.run("status"), "belongs to another user or machine; set DPT_TOKEN")
	assert.NotContains(t, c.run("status --insecure"), "Status")

	var errs strings.Builder
	cli.Run(t.Context(), commands.Worker(), []string{"--coord", c.addr}, cli.IO{Out: io.Discard, Err: &errs})
	assert.Contains(t, errs.String(), "belongs to another user")
}

func TestLogsHaveNoSecrets(t *testing.T) {
	const secrets = `dpt1\.|/key/`
	c := startCoordinator(t, t.TempDir(), "--secret", clusterSecret, "--dashboard", "--http-pprof")
	assert.Equal(t, c.addr, c.await(`dpt token create --coord (\S+)\n\n`))
	assert.Empty(t, c.run("token list"))
	assert.Regexp(t, `^env DPT_TOKEN=dpt1\S+ dpt-worker --coord \S+\n$`, c.run("token create"))
	assert.Regexp(t, `/key/\w+/debug/pprof/$`, c.readPrivate(`profiles.*url_file=(.*)`))

	page := startLogging(t, commands.New(), "dashboard", "--coord", c.addr)
	assert.Contains(t, page.readPrivate(`url_file=(.*)`), "/key/")
	page.stop()
	assert.NoFileExists(t, strings.Trim(page.await(`url_file=(.*)`), `"`))

	sweep := startLogging(t, commands.New(),
		append(testutil.Fields("sweep --seeds 1 "+shortJob), "--out", t.TempDir(), "--listen", testutil.FreeAddr(t))...)
	assert.Regexp(t, `^env DPT_TOKEN=dpt1\S+ dpt-worker --coord \S+ --stay$`, sweep.readPrivate(` cat (.*)`))

	for _, service := range []*runningCoordinator{c, page, sweep} {
		service.stop()
		assert.NotRegexp(t, secrets, string(testutil.ReadFile(t, service.logFile)))
	}
}

// These commands wait out an outage without limit, so each would hang if it retried.
func TestWrongCredentialsFailAtOnce(t *testing.T) {
	c := startCoordinator(t, t.TempDir())
	token := strings.TrimSpace(regexp.MustCompile(`dpt1\S+`).FindString(c.run("token create")))
	require.NotEmpty(t, token)
	becomeAnotherUser(t)

	secret := filepath.Join(t.TempDir(), "secret")
	require.NoError(t, os.WriteFile(secret, []byte(clusterSecret), 0o600))
	fields := strings.Split(token, ".") // The third field is the token's secret.
	fields[2] = fields[2][1:] + fields[2][:1]

	for credentials, want := range map[string]string{
		"":                                      "set DPT_SECRET",
		" --insecure":                           "replace --insecure with --token",
		" --secret-file " + secret:              "set DPT_SECRET or --secret-file to its secret",
		" --token " + strings.Join(fields, "."): "--token or DPT_TOKEN",
	} {
		for _, command := range []string{"fetch --out " + t.TempDir(), "wait", "status --watch"} {
			assert.Contains(t, c.run(command+credentials), want, command)
		}
	}
}

func TestClientsNeverDowngrade(t *testing.T) {
	c := startCoordinator(t, t.TempDir(), "--insecure")
	assert.Contains(t, c.run("status --insecure"), "Status")
	assert.Contains(t, c.run("status"), "does not speak TLS")
}

func TestRightsOfTokens(t *testing.T) {
	c := startCoordinator(t, t.TempDir(), "--secret", clusterSecret)
	becomeAnotherUser(t)
	asAdmin := " --secret " + clusterSecret
	asWorker := " --token " + c.run("token create --token-only"+asAdmin)
	userToken := c.run("token create --token-only --role user" + asAdmin)
	asUser := " --token " + userToken

	assert.Contains(t, c.run("status"+asUser), "Status")
	assert.Contains(t, c.run("status"+asWorker), "Status")
	for _, command := range []string{"token create", "coord remove --id a"} {
		assert.Contains(t, c.run(command+asWorker), "has only the worker role", command)
	}
	for _, command := range []string{"token create", "token list", "coord remove --id a"} {
		assert.Contains(t, c.run(command+asUser), "has only the user role", command)
	}

	c.run("token revoke " + userToken + asAdmin)
	assert.Contains(t, c.run("status"+asUser), "was revoked")
}

func TestWorkerWithAUserTokenNamesTheRole(t *testing.T) {
	c := startCoordinator(t, t.TempDir())
	token := strings.TrimSpace(c.run("token create --token-only --role user"))
	becomeAnotherUser(t)

	var errs strings.Builder
	args := []string{"--coord", c.addr, "--token", token}
	cli.Run(t.Context(), commands.Worker(), args, cli.IO{Out: io.Discard, Err: &errs})
	assert.Contains(t, errs.String(), "has the roles user, want worker")
	assert.Contains(t, errs.String(), "dpt token create --role worker")
}

func TestReplacedTokensAreRevoked(t *testing.T) {
	out := t.TempDir()
	var list string
	for i, secret := range []string{clusterSecret, clusterSecret, clusterSecret + "7"} {
		token := cmdtest.MustRun(t, nil, "token", "generate", "--secret", secret)
		c := startCoordinator(t, out, "--secret", secret, "--token", token)
		if i == 1 {
			assert.Regexp(t, `^\w+\trevoked.*\n\w+\tvalid.*\n$`, c.run("token list"))
			c.run("token create")
		}
		list = c.run("token list")
		c.stop()
	}
	assert.Regexp(t, `^(\w+\trevoked.*\n){3}\w+\tvalid.*\n$`, list)
}

func TestWorkerTokenMayWatch(t *testing.T) {
	out := t.TempDir()
	c := startCoordinator(t, out, "--task", "cb", "--steps", "77")
	c.await(`(toy job)`)
	asWorker := " --token " + c.run("token create --token-only")

	becomeAnotherUser(t)
	assert.Contains(t, c.run("logs"+asWorker), "step 0 of 77")
	assert.Contains(t, c.run("status"+asWorker), "toy job")

	fromFiles := cmdtest.Await(t, "0 of 77", "status", out)
	assert.Regexp(t, `Status +running`, fromFiles)
	assert.Contains(t, fromFiles, "the files were last updated")

	code, _, errs := cmdtest.RunExact(t, nil, "wait", out, "--wait-timeout", "1ms")
	assert.Equal(t, cli.ExitFailed, code)
	assert.Contains(t, errs, "no new step")
}

func TestReadableSecretsAreReported(t *testing.T) {
	dir := t.TempDir()
	for flag, text := range map[string]string{
		"--secret-file": clusterSecret, "--config": "secret = '" + clusterSecret + "'",
	} {
		path := cmdtest.WriteFile(t, dir, "file", text)
		warnings := func(mode os.FileMode) string {
			require.NoError(t, os.Chmod(path, mode))
			code, _, errs := cmdtest.RunExact(t, nil, "token", "generate", flag, path)
			require.Zero(t, code, errs)
			return errs
		}
		assert.Empty(t, warnings(0o600), flag)
		assert.Contains(t, warnings(0o644), "chmod 600 "+format.ShellJoin([]string{path}), flag)

		cmdtest.WriteFile(t, dir, "..data", "")
		assert.Empty(t, warnings(0o644), "in a Kubernetes volume")
		testutil.RemoveFile(t, dir, "..data")
	}
}

func TestBareCommandPrintsHelp(t *testing.T) {
	assert.Equal(t, cmdtest.MustRun(t, nil, "--help"), cmdtest.MustRun(t, nil))
}

func TestLocalJobIgnoresTheUsersCA(t *testing.T) {
	broken := cmdtest.WriteFile(t, t.TempDir(), "file", "")
	t.Setenv("DPT_TLS_DIR", filepath.Join(broken, "tls"))
	out := filepath.Join(t.TempDir(), "run")

	var training sync.WaitGroup
	defer training.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	training.Go(func() {
		args := "train --task cb --prompt-length 2 --batch-size 1 --steps 1000000 --eval-every -1 --workers 1 --out "
		cli.Run(ctx, cmdtest.Root(), testutil.Fields(args+out), cli.IO{Out: io.Discard, Err: io.Discard})
	})

	testutil.Eventually(t, "a committed step", func() bool {
		info, err := os.Stat(filepath.Join(out, "metrics.jsonl"))
		return err == nil && info.Size() > 0
	})
	// Only the coordinator knows its workers, and it publishes them on a timer.
	testutil.Eventually(t, "the worker in the status", func() bool {
		code, stdout, stderr := cmdtest.RunExact(t, nil, "status", out)
		require.Equal(t, cli.ExitDone, code, stderr)
		return strings.Contains(stdout, "1 worker ready")
	})
}
