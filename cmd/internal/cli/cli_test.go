package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/testutil"
)

// settings are bound to one flag of each kind.
type settings struct {
	nodes   int
	steps   int64
	seed    uint64
	lr      float64
	warmup  float64
	model   string
	data    string
	listen  string
	tmpl    string
	wait    time.Duration
	local   bool
	peers   []string
	prompt  string
	created string
	logging Log
}

func newSettings() *settings {
	return &settings{
		nodes: 4, seed: 42, lr: 0.3, warmup: 0.1, listen: "127.0.0.1:7070", tmpl: "dpt", wait: time.Second,
		peers: []string{"a:1"}, logging: DefaultLog(),
	}
}

func (s *settings) command() *Command {
	c := NewCommand("prog sub", "--prompt FILE [flags]", "Does one thing, and says in a paragraph that is long "+
		"enough to be set on more than one line what that thing is.")
	c.Examples = []Example{{Text: "The usual:", Command: "prog sub --prompt p.safetensors"}}
	c.Notes = "One note.\n\nAnother."
	c.Engines = []string{"portable"}
	g := c.Group("Job")
	g.Int(&s.nodes, "nodes", "workers to wait for, `N`", AtLeast(1))
	g.Int64(&s.steps, "steps", "steps to train", AtLeast(int64(0)))
	g.Uint64(&s.seed, "seed", "seed of every draw")
	g.Float(&s.lr, "lr", "peak learning rate", MoreThan(0.0))
	g.Float(&s.warmup, "warmup", "warm-up `FRACTION`", Between(0.0, 1.0))
	g = c.Group("Files")
	g.String(&s.model, "model", "model `DIR`", ExistingDir).DefaultText("the embedded tiny model")
	g.String(&s.data, "data", "`FILE` of pairs", ExistingFile)
	g.String(&s.prompt, "prompt", "prompt `FILE`").Required()
	g.String(&s.created, "new", "`FILE` to write", NewFile)
	g = c.Group("Network")
	g.String(&s.listen, "listen", "`ADDR` to listen on", HostPort)
	g.Strings(&s.peers, "peers", "coordinators, `ADDR,...`", HostPort)
	g.Duration(&s.wait, "wait", "how long to wait", AtLeast(time.Duration(0)))
	g = c.Group("Job")
	g.Choice(&s.tmpl, "template", "text format", "dpt", "t5")
	g.Bool(&s.local, "local", "start the workers too")
	s.logging.Bind(c.Group("Output"))
	c.Hint("gradient-accumulation-steps", "want --steps, which is not the same")

	return c
}

func TestParse(t *testing.T) {
	dir := t.TempDir()
	file := filepath.Join(dir, "f")
	testutil.WriteFile(t, file, nil)
	s := newSettings()
	c := s.command()
	err := c.Parse(testutil.Fields("--nodes=2 --steps 9000000000 --seed 18446744073709551615 --lr 1e-3 --warmup 1 " +
		"--template t5 --local --listen :0 --peers b:2,c:3 --peers d:4 --wait 5m --prompt p " +
		"--model " + dir + " --data " + file))
	require.NoError(t, err)

	want := settings{
		nodes: 2, steps: 9e9, seed: 1<<64 - 1, lr: 1e-3, warmup: 1, tmpl: "t5", local: true, listen: ":0",
		peers: []string{"b:2", "c:3", "d:4"}, wait: 5 * time.Minute, prompt: "p", model: dir, data: file,
		logging: DefaultLog(),
	}
	assert.Equal(t, fmt.Sprintf("%+v", want), fmt.Sprintf("%+v", *s), "parsed")
	assert.True(t, c.Changed("nodes"))
	assert.False(t, c.Changed("quiet"))
}

// Aliases accept underscores, and errors use the canonical name.
func TestAlias(t *testing.T) {
	for _, args := range []string{"--learning-rate 1e-3", "--learning_rate=1e-3", "--lr 1e-3"} {
		lr := 0.3
		c := NewCommand("p", "", "")
		c.Group("Job").Float(&lr, "lr", "rate", MoreThan(0.0)).Alias("learning-rate")
		require.NoError(t, c.Parse(strings.Fields(args)), args)
		assert.Equal(t, 1e-3, lr, args)
		assert.True(t, c.Changed("lr"), args)
		assert.Contains(t, c.Help(80, true), "rate; also --learning-rate (default", "the help omits the alias")

		err := c.Parse([]string{"--learning_rate", "0"})
		assert.ErrorContains(t, err, "--lr 0: want more", "--learning_rate 0, want an error about --lr")
	}
}

func TestErrorNamesTheAliasThatWasWritten(t *testing.T) {
	t.Chdir(t.TempDir())
	testutil.WriteFile(t, "flags.toml", []byte("learning_rate = 0"))

	const invalid = "--lr 0: want more than 0 (see p --help)"
	for args, want := range map[string]string{
		"--lr 0":              invalid,
		"--learning-rate 0":   invalid + "; --learning-rate is another name for --lr",
		"--learning_rate=0":   invalid + "; --learning_rate is another name for --lr",
		"--config flags.toml": "--config flags.toml: " + invalid + "; --learning_rate is another name for --lr",

		"--learning-rate 1 --lr-decay 0": "--lr-decay 0: want more than 0 (see p --help)",
	} {
		c := NewCommand("p", "", "")
		c.Group("Job").Float(new(float64), "lr", "rate", MoreThan(0.0)).Alias("learning-rate")
		c.Group("Job").Float(new(float64), "lr-decay", "decay", MoreThan(0.0))

		var stderr bytes.Buffer
		Run(t.Context(), c, strings.Fields(args), IO{Out: io.Discard, Err: &stderr})
		assert.Equal(t, "p: "+want+"\n", stderr.String(), args)
	}
}

func TestUsageErrors(t *testing.T) {
	t.Chdir(t.TempDir()) // An absolute path may have a space, and would then be quoted.
	const dir = "d"
	require.NoError(t, os.Mkdir(dir, 0o700))
	file := filepath.Join(dir, "f")
	testutil.WriteFile(t, file, nil)

	for _, test := range []struct{ args, want string }{
		{"", "--prompt is missing, want --prompt FILE (prompt FILE)"},
		{"--prompt p --bogus", "unknown flag --bogus"},
		{"--prompt p --node 2", "unknown flag --node, did you mean --nodes?"},
		{"--prompt p --gradient_accumulation_steps 2",
			"unknown flag --gradient_accumulation_steps; want --steps, which is not the same"},
		{"--prompt p -x", "unknown flag -x in -x"},
		{"--prompt p ---nodes", "bad flag ---nodes, want --name or --name=value"},
		{"--prompt p --nodes", "--nodes has no value, want N (workers to wait for, N)"},
		{"--prompt p stray", "unexpected argument stray; the usage is prog sub --prompt FILE [flags]"},
		{"--prompt p False", "unexpected argument False; write a Boolean flag as --name=false"},
		{"--prompt p --nodes 0", "--nodes 0: want at least 1"},
		{"--prompt p --nodes two", "--nodes two: want an integer"},
		{"--prompt p --nodes 99999999999999999999", "--nodes 99999999999999999999: want an integer"},
		{"--prompt p --nodes=", `--nodes "": want an integer`},
		{"--prompt p --steps -1", "--steps -1: want at least 0"},
		{"--prompt p --seed -1", "--seed -1: want an integer from 0 to 18446744073709551615"},
		{"--prompt p --lr 0", "--lr 0: want more than 0"},
		{"--prompt p --lr NaN", "--lr NaN: want a finite number"},
		{"--prompt p --lr 1e999", "--lr 1e999: want a finite number"},
		{"--prompt p --lr -Inf", "--lr -Inf: want a finite number"},
		{"--prompt p --warmup 1.5", "--warmup 1.5: want 0 to 1"},
		{"--prompt p --template T5", "--template T5: want dpt or t5"},
		{"--prompt p --log-level loud", "--log-level loud: want debug, info, warn or error"},
		{"--prompt p --wait 5", "--wait 5: want a duration such as 500ms, 30s or 5m"},
		{"--prompt p --listen nowhere", "--listen nowhere: want HOST:PORT"},
		{"--prompt p --listen h:70000",
			"--listen h:70000: found port 70000, want HOST:PORT with a port from 0 to 65535"},
		{"--prompt p --peers b:2,c", "--peers b:2,c: want HOST:PORT"},
		{"--prompt p --local=maybe", "--local maybe: want true or false"},
		{"--prompt p --model " + file, "--model " + file + ": found a file, want a directory"},
		{"--prompt p --data " + dir, "--data " + dir + ": found a directory, want a file"},
		{"--prompt p --data " + dir + "/no", "--data " + dir + "/no: does not exist, want a file"},
		{"--prompt p --new " + dir, "--new " + dir + ": found a directory, want a file to write"},
		{"--prompt p --new " + dir + "/no/f", "--new " + dir + "/no/f: directory " + dir +
			"/no: does not exist, want a directory to write in"},
		{"--prompt p --new=", `--new "": want a file to write`},
		{"--prompt p --data " + file + "/no", "--data " + file + "/no: not a directory, want a file"},
	} {
		var out, errs bytes.Buffer
		code := Run(t.Context(), newSettings().command(), strings.Fields(test.args), IO{Out: &out, Err: &errs})
		want := "prog sub: " + test.want + " (see prog sub --help)\n"
		assert.Equalf(t, ExitUsage, code, "%s, stderr %q, stdout %q", test.args, errs.String(), out.String())
		assert.Equal(t, want, errs.String(), test.args)
		assert.LessOrEqual(t, out.Len(), 0, test.args)
	}
}

func TestInvalidValueIsNotStored(t *testing.T) {
	s := newSettings()
	require.Error(t, s.command().Parse([]string{"--prompt", "p", "--nodes", "-3"}), "--nodes -3 was accepted")
	assert.Equalf(t, 4, s.nodes, "nodes = %d after a refused value", s.nodes)
}

func TestHelp(t *testing.T) {
	s := newSettings()
	for _, width := range []int{50, 72, 100} {
		help := s.command().Help(width, true)
		for line := range strings.Lines(help) {
			assert.LessOrEqualf(t, utf8.RuneCountInString(strings.TrimRight(line, "\n")), width, "columns in %q", line)
		}
	}

	help := s.command().Help(100, true)
	at := -1
	for _, part := range []string{
		"Usage: prog sub --prompt FILE [flags]\n", "Does one thing",
		"\nJob:\n", "--nodes N", "(default 4)", "--template dpt|t5", "(default dpt)",
		"      --local            start the workers too\n",
		"\nFiles:\n", "--model DIR", "(default: the embedded tiny model)", "--data FILE", "(default: none)",
		"--prompt FILE", "(required)",
		"\nNetwork:\n", "(default 127.0.0.1:7070)", "\nOutput:\n", "\nHelp:\n", "-h, --help", "One note.\n\nAnother.\n",
		"\nExample:\n  The usual:\n    prog sub --prompt p.safetensors\n",
	} {
		next := strings.Index(help[at+1:], part)
		require.GreaterOrEqualf(t, next, 0, "help lacks %q after byte %d:\n%s", part, at, help)

		at += 1 + next
	}
}

// The precedence is: command line, environment, the command's table, top-level keys.
func TestFlagPrecedence(t *testing.T) {
	file := filepath.Join(t.TempDir(), "dpt.toml")
	write := func(text string) {
		t.Helper()
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
	}

	var n, m, k, l int
	var texts []string
	var on bool
	parse := func(args ...string) error {
		n = 0
		m = 0
		k = 0
		l = 0
		texts = []string{"default"}
		on = false
		c := NewCommand("dpt sub", "", "")
		g := c.Group("Flags")
		g.Int(&n, "first-flag", "")
		g.Int(&m, "second", "")
		g.Int(&k, "third", "")
		g.Int(&l, "fourth", "", AtLeast(0)).Required()
		g.Strings(&texts, "texts", "")
		g.Bool(&on, "switch", "")

		return c.Parse(args)
	}

	write(`first_flag = 1
second = 1
third = 1
fourth = 1
texts = ["a", "b"]
switch = true
[sub]
first-flag = 2
second = 2
third = 2
[serve]
unknown = 2
`)

	t.Setenv("DPT_FIRST_FLAG", "3")
	t.Setenv("DPT_SECOND", "3")
	t.Setenv("DPT_THIRD", "")
	t.Setenv("DPT_CONFIG", file)
	require.NoError(t, parse("--first-flag", "4"))
	assert.Equal(t, 4, n)
	assert.Equal(t, 3, m)
	assert.Equal(t, 2, k)
	assert.Equal(t, 1, l)
	assert.Equal(t, []string{"a", "b"}, texts)
	assert.Truef(t, on, "%v", on)

	for text, want := range map[string]string{
		"fourth = -1":         "--config FILE: --fourth -1: want at least 0",
		"fourht = 1":          "--config FILE: unknown setting fourht, did you mean fourth?",
		"fourth = 2020-01-01": "--config FILE: fourth: got a time.Time, want a string",
		"\nfourth = [":        "--config FILE: line 2: ",
		"":                    "--fourth is missing",
		"[subb]\nfourth = 1":  "--config FILE: the table [subb] names no command",
	} {
		write(text)
		err := parse()
		require.Errorf(t, err, "file %q", text)
		assert.Containsf(t, strings.ReplaceAll(err.Error(), file, "FILE"), want, "file %q", text)
	}

	t.Setenv("DPT_FOURTH", "x")
	err := parse()
	assert.ErrorContains(t, err, "DPT_FOURTH: --fourth x: want an integer", "a bad variable")
}

func TestRunExitCodes(t *testing.T) {
	interrupted, cancel := context.WithCancelCause(t.Context())
	cancel(&Interrupted{Signal: syscall.SIGINT})
	fail := func(err error) *Command {
		c := NewCommand("prog", "", "")
		c.Run = func(context.Context, IO) error { return err }
		return c
	}

	args := map[*Command][]string{}
	parse := func(a ...string) *Command {
		c := newSettings().command()
		args[c] = a
		return c
	}

	for _, test := range []struct {
		name     string
		ctx      context.Context
		run      *Command
		code     int
		out, err string
	}{
		{"done", t.Context(), fail(nil), 0, "", ""},
		{"failed", t.Context(), fail(errors.Join(errors.New("one"), errors.New("two\n  three"))), 1, "",
			"prog: one; two; three\n"},
		{"faulty machine", t.Context(), fail(&FaultyError{fault.Permanent(errors.New("no GPU"))}), 4, "",
			"prog: no GPU\n"},
		{"permanent failure", t.Context(), fail(fmt.Errorf("job: %w", fault.Permanent(errors.New("no data")))), 3, "",
			"prog: job: no data\n"},
		{"wrapped usage", t.Context(), fail(fmt.Errorf("job: %w", &UsageError{Command: "prog sub", Message: "--a 1"})),
			2, "", "prog sub: job: --a 1 (see prog sub --help)\n"},
		{"interrupted", interrupted, fail(context.Canceled), 1, "", "prog: stopped by signal: interrupt\n"},
		{"interrupted, explained", interrupted, fail(fmt.Errorf("stopped at step 3: %w", context.Canceled)), 1, "",
			"prog: stopped at step 3: context canceled\n"},
		{"help", t.Context(), parse("--help"), 0, "Usage: prog sub", ""},
		{"short help", t.Context(), parse("-h"), 0, "Usage: prog sub", ""},
		{"help beats a later mistake", t.Context(), parse("--help", "--bogus"), 0, "Usage: prog sub", ""},
		{"version", t.Context(), parse("--version"), 0, "prog ", ""},
	} {
		var out, errs bytes.Buffer
		code := Run(test.ctx, test.run, args[test.run], IO{Out: &out, Err: &errs})
		assert.Equalf(t, test.code, code,
			"%s, stdout %q, stderr %q, %q, %q", test.name, out.String(), errs.String(), test.out, test.err)
		assert.Truef(t, strings.HasPrefix(out.String(), test.out),
			"%s, stdout %q, %q", test.name, out.String(), test.out)
		if test.out == "" {
			assert.LessOrEqual(t, out.Len(), 0, test.name)
		}
		assert.Equal(t, test.err, errs.String(), test.name)
	}
}

func TestFirstSignalCancels(t *testing.T) {
	var errs bytes.Buffer
	ctx, stop := WithSignals(t.Context(), "prog", &errs, func() time.Duration { return time.Hour })
	require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	<-ctx.Done()
	stop()
	var interrupted *Interrupted
	require.ErrorAs(t, context.Cause(ctx), &interrupted)
	assert.Equal(t, syscall.SIGTERM, interrupted.Signal)
	assert.Equal(t, "prog: terminated: stopping; signal again to force exit\n", errs.String())
}

// The test re-executes its own binary to observe the exit.
func TestSecondSignalExits(t *testing.T) {
	testutil.Watchdog(t)
	const role = "CLI_TEST_SIGNALS"
	if os.Getenv(role) != "" {
		ctx, stop := WithSignals(context.Background(), "prog", os.Stderr, func() time.Duration { return time.Hour })
		defer stop()
		for range 2 {
			require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGINT))
			<-ctx.Done()
		}
		select {} // Simulate a hung shutdown.
	}

	testutil.DefaultInterrupts(t)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestSecondSignalExits$")
	cmd.Env = append(os.Environ(), role+"=1")
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	require.ErrorAs(t, err, &exit, "after two interrupts")
	assert.Equal(t, "signal: interrupt", exit.String(), "after two interrupts")
	assert.Equal(t, 1, strings.Count(string(out), "stopping"), "after two interrupts")
}

func TestLogger(t *testing.T) {
	for _, test := range []struct {
		log   Log
		lines int
	}{
		{DefaultLog(), 2}, {Log{Format: "json", Level: "debug"}, 3},
		{Log{Format: "json", Level: "debug", Quiet: true}, 1}, {Log{Format: "text", Level: "error"}, 0},
	} {
		var b bytes.Buffer
		log := test.log.Logger(&b)
		log.Debug("d")
		log.Info("i")
		log.Warn("w", "step", 3)
		assert.Equalf(t, test.lines, strings.Count(b.String(), "\n"), "%+v:\n%s", test.log, b.String())

		if test.log.Format == "json" {
			for line := range strings.Lines(b.String()) {
				assert.Truef(t, json.Valid([]byte(line)), "%+v: not JSON: %s", test.log, line)
			}
		}
	}
}

func TestBuildVersion(t *testing.T) {
	v, commit := buildVersion(&debug.BuildInfo{
		Main:     debug.Module{Version: "v1.2.3"},
		Settings: []debug.BuildSetting{{Key: "vcs.revision", Value: "abc"}, {Key: "vcs.modified", Value: "true"}},
	})
	assert.Equal(t, "v1.2.3", v)
	assert.Equal(t, "abc (modified)", commit)

	t.Cleanup(func() { version, revision = "", "" })
	version = "v2"
	revision = "def"
	assert.Equal(t, "v2 def", Version(), "stamped by the linker, want v2 def")

	got := Version()
	assert.GreaterOrEqual(t, len(strings.Fields(got)), 2)
	assert.NotContains(t, got, "\n", "want a version and a commit on one line")

	text := VersionText("prog", []string{"portable", "cuda"})
	for _, want := range []string{"prog ", "commit ", "go1.", "engines: portable, cuda\n"} {
		assert.Contains(t, text, want, "version text lacks")
	}
}

func TestWidth(t *testing.T) {
	for columns, want := range map[string]int{"": 100, "80": 80, "500": 100, "10": 50, "x": 100} {
		t.Setenv("COLUMNS", columns)
		assert.Equalf(t, want, Width(&bytes.Buffer{}), "COLUMNS=%q", columns)
	}
}

func TestCommandLineSurvivesTheShell(t *testing.T) {
	args := []string{"--prompt", "a b", "it's", "", "$HOME", "#*", "~"}
	c := newSettings().command()
	c.MaxArgs = len(args)
	c.Run = func(context.Context, IO) error { return nil }
	Run(t.Context(), c, args, IO{})
	out, err := exec.Command("sh", "-c", "printf '%s|' "+c.CommandLine()).Output()
	want := "prog|sub|" + strings.Join(args, "|") + "|"
	require.NoError(t, err)
	assert.Equal(t, want, string(out))
}

func TestAliasInEnvironment(t *testing.T) {
	t.Setenv("DPT_DATA_DIR", "old")
	var dir string
	c := NewCommand("prog", "", "")
	c.Group("Flags").String(&dir, "state-dir", "").Alias("data-dir")
	require.NoError(t, c.Parse(nil))
	assert.Equal(t, "old", dir)
}

func TestMisspelledVariableIsReported(t *testing.T) {
	for _, tc := range []struct {
		variable, want string
		args           []string
	}{
		{variable: "DPT_BATCHSIZE", want: "DPT_BATCH_SIZE"},
		{variable: "DPT_batch_size", want: "DPT_BATCH_SIZE"},
		{variable: "DPT_BATCH_SIZE"},
		{variable: "DPT_BATCHSIZE", args: []string{"--batch-size", "4"}},
		{variable: "DPT_LISTEN"}, // This one may be meant for another command.
	} {
		t.Run(tc.variable, func(t *testing.T) {
			t.Setenv(tc.variable, "8")
			var size string
			log := DefaultLog()
			c := NewCommand("prog", "", "")
			c.Group("Flags").String(&size, "batch-size", "")
			log.Bind(c.Group("Logging"))
			c.Run = func(context.Context, IO) error { return nil }
			var stderr bytes.Buffer
			args := append(tc.args, "--log-format", "json")
			require.Equalf(t, ExitDone, Run(t.Context(), c, args, IO{Out: io.Discard, Err: &stderr}), "%s", &stderr)

			var got struct {
				DidYouMean string `json:"did_you_mean"`
			}
			if stderr.Len() > 0 {
				require.NoErrorf(t, json.Unmarshal(stderr.Bytes(), &got), "%s", &stderr)
			}
			assert.Equalf(t, tc.want, got.DidYouMean, "got %q", &stderr)
		})
	}
}

func TestConfigMustBeARegularFile(t *testing.T) {
	err := NewCommand("prog", "", "").Parse([]string{"--config", os.DevNull})
	assert.ErrorContains(t, err, "want a regular file")
}

func TestConfigErrorQuotesNoSecretOfAnotherCommand(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.toml")
	require.NoError(t, os.WriteFile(path, []byte("[dpt-coord]\nsecret = abcdef0123456789"), 0o600))

	err := NewCommand("prog", "", "").Parse([]string{"--config", path})
	require.ErrorContains(t, err, "want one secret in quotes")
	assert.NotContains(t, err.Error(), "abcdef")
}

func TestHungShutdownEnds(t *testing.T) {
	testutil.Watchdog(t)
	if os.Getenv("CLI_TEST_HANG") != "" {
		WithSignals(context.Background(), "prog", os.Stderr, func() time.Duration { return 0 })
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
		select {}
	}

	child := exec.Command(os.Args[0], "-test.run=^TestHungShutdownEnds$")
	child.Env = append(os.Environ(), "CLI_TEST_HANG=1")
	require.Error(t, child.Run())
	assert.Equal(t, ExitInterrupted, child.ProcessState.ExitCode())
}

func TestErrorNamesTheVariable(t *testing.T) {
	t.Setenv("DPT_BATCH_SIZE", "77")
	t.Setenv("DPT_DATA", "rows.csv")
	for message, want := range map[string]string{
		"--batch-size is too large":  "; DPT_BATCH_SIZE sets --batch-size",
		"batch_size differs":         "; DPT_BATCH_SIZE sets --batch-size",
		"open rows.csv: is not here": "; DPT_DATA sets --data",
		"the disk has 177 bytes":     "",
		"found 77 problems":          "",
	} {
		cmd := NewCommand("prog", "", "")
		cmd.Group("Flags").Int(new(int), "batch-size", "")
		cmd.Group("Flags").String(new(string), "data", "")
		cmd.Run = func(context.Context, IO) error { return errors.New(message) }

		var stderr strings.Builder
		Run(t.Context(), cmd, nil, IO{Err: &stderr})
		assert.Equal(t, "prog: "+message+want+"\n", stderr.String())
	}
}

func TestRefuse(t *testing.T) {
	run := func(args ...string) (code int, stderr string) {
		cmd := NewCommand("prog", "", "")
		cmd.Group("Flags").Int(new(int), "threads", "")
		cmd.Run = func(context.Context, IO) error { return cmd.Refuse("on a server", "threads") }
		var log strings.Builder
		code = Run(t.Context(), cmd, args, IO{Err: &log})
		return code, log.String()
	}

	code, stderr := run()
	assert.Equal(t, ExitDone, code)
	assert.Empty(t, stderr)

	code, stderr = run("--threads", "2")
	assert.Equal(t, ExitUsage, code)
	assert.Contains(t, stderr, "--threads has no effect on a server")

	t.Setenv("DPT_THREADS", "2")
	code, stderr = run()
	assert.Equal(t, ExitDone, code)
	assert.Contains(t, stderr, "from=DPT_THREADS")
}

// A run records the values, and dpt resume restores them.
func TestFlagWithoutEffectIsNeitherRecordedNorRefusedLater(t *testing.T) {
	newCommand := func() *Command {
		cmd := NewCommand("prog", "", "")
		cmd.Group("Flags").Int(new(int), "threads", "")
		return cmd
	}

	restored := newCommand()
	require.NoError(t, restored.Restore("threads", "3"))
	require.NoError(t, restored.Parse(nil))
	assert.NoError(t, restored.Refuse("on a server", "threads"))

	t.Setenv("DPT_THREADS", "3")
	cmd := newCommand()
	require.NoError(t, cmd.Parse(nil))
	require.NoError(t, cmd.Refuse("on a server", "threads"))
	assert.Equal(t, "0", cmd.Values()["threads"])
}
