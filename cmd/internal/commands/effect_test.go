package commands_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
)

// situation is a command line to which TestEveryFlagHasAnEffect adds each flag in turn. A command
// that takes different paths, as dpt status does for a directory and for a coordinator, has one for each.
type situation struct {
	args []string
	// until matches the output after which the command is stopped, if it does not end by itself.
	until string
	// invisible lists the flags whose effect this situation cannot show, by the reason.
	invisible map[string]string
}

// invisibleEverywhere lists the flags whose effect no situation can show, by the reason.
var invisibleEverywhere = map[string]string{
	"package cli applies them to every command": "config help help-all version log-format log-level quiet",
	"they must not change any output":           "threads max-memory cpu",
}

func situations(t *testing.T) []situation {
	job := append(tinyJob(t), "--steps", "1")
	model := []string{"--model", cmdtest.ModelDir}
	var text string
	for i := range 4 {
		text += fmt.Sprintf(`{"source":"one two three four %d","target":"five six seven"}`+"\n", i)
	}
	rows := cmdtest.WriteFile(t, t.TempDir(), "rows.jsonl", text)

	run := t.TempDir()
	mustFinish(t, []string{"dpt", "train", "--out", run}, job)
	sweep := []string{
		"dpt", "sweep", "--preset", "custom", "--models", cmdtest.ModelDir, "--tasks", "cb", "--methods", "dpt",
		"--seeds", "1", "--steps", "1", "--batch-size", "1", "--max-target-length", "2",
	}
	swept := t.TempDir()
	mustFinish(t, sweep, []string{"--out", swept})

	// The coordinators are insecure, because a client with credentials is then rejected at once, and the
	// reverse retries.
	done := startFinishedCoordinator(t, append(slices.Clone(job), "--steps", "5", "--insecure")...)
	finished := []string{"--insecure=true", "--coord", done.addr}
	stuck := startCoordinator(t, t.TempDir(), append(slices.Clone(job), "--nodes", "9", "--insecure")...)
	waiting := []string{"--insecure=true", "--coord", stuck.addr}
	withCA := []string{"--coord", startCoordinator(t, t.TempDir()).addr}

	line := func(words string, more ...[]string) []string {
		return slices.Concat(strings.Fields(words), slices.Concat(more...))
	}
	const (
		library      = "the command hands them to a library, whose tests cover them"
		unfinished   = "they matter only while a job is unfinished"
		likeTraining = "it takes the flags of a training command, and resolves them with the same code"
		refusedJob   = "the coordinator refuses this request before it reads them"
		credentials  = "token token-file secret secret-file tls-cert tls-key tls-ca tls-server-name insecure"
		coordinator  = "allow-mixed-numerics log-examples overwrite resume nodes "
		cluster      = "wait-timeout allreduce commit-every commit-window heartbeat-timeout step-timeout "
		decoding     = "do-sample num-beams min-length no-repeat-ngram-size repetition-penalty max-target-length "
	)
	// This engine refuses bf16, which shows the effect of --dtype although observe masks long numbers.
	portable := []string{"--engine", "portable"}
	type flags = map[string]string
	return []situation{
		{line("dpt train --out run", job, portable), `msg=job `, flags{library: coordinator}},
		{line("dpt-coord --listen 127.0.0.1:0 --out run", job), `add a worker.*\n|preset token`,
			flags{library: coordinator + cluster + "stay"}},
		{line("dpt-worker", waiting, portable), `backbone loaded|incompatible`,
			flags{library: "wait-timeout id cache cache-size advertise stay"}},
		{line("dpt resume --steps 1", []string{run}), `msg=`,
			flags{library: coordinator, "TestResumeRunDirectory covers them": "steps epochs"}},
		{line("", sweep, []string{"--out", "sweep"}, portable), `msg=sweep.*\n`, flags{library: "nodes"}},
		{line("", sweep, []string{"--out", "sweep", "--listen", testutil.FreeAddr(t)}), `add a worker.*\n`,
			flags{library: "nodes"}},
		{line("dpt report", []string{swept}), "", nil},

		{line("dpt wait", finished), "", flags{unfinished: "wait-timeout"}},
		{line("dpt wait", []string{run}), "", flags{unfinished: credentials + " wait-timeout"}},
		{line("dpt fetch", finished), "", nil},
		{line("dpt doctor", finished), "", nil},
		{line("dpt status", finished), `finished`, flags{unfinished: "watch"}},
		{line("dpt status", []string{run}), `finished`, flags{unfinished: credentials + " watch"}},
		{line("dpt logs", finished), "", flags{unfinished: "follow"}},
		{line("dpt logs", []string{run}), "", flags{unfinished: credentials + " follow tail"}},
		{line("dpt dashboard --listen 127.0.0.1:0", finished), `http://`, nil},
		{line("dpt token list", withCA), "", nil},
		{line("dpt token create", withCA), "", flags{"only dpt token list shows it": "ttl"}},
		{line("dpt token revoke 00000000", withCA), "", nil},
		{line("dpt token generate"), "", nil},
		{line("dpt coord list", finished), "", nil},
		{line("dpt coord add --id x --addr 127.0.0.1:2", finished), "", flags{refusedJob: "id addr"}},
		{line("dpt coord remove --id x", finished), "", flags{refusedJob: "id"}},
		{line("dpt coord recover --state-dir ."), "", nil},
		{line("dpt certs --out certs host"), "", flags{"it matters only for existing files": "force"}},

		{line("dpt eval --data", []string{rows, run}, portable), "",
			flags{library: decoding + "target-list", "it is the default without a terminal": "json"}},
		{line("dpt predict --data", []string{rows, run}, portable), "", flags{library: decoding}},
		{line("dpt score --data", []string{rows}, model, portable), "", nil},
		{line("dpt serve --listen 127.0.0.1:0", []string{run}, portable), `http://`, flags{
			"they apply to requests, which package httpapi tests": decoding + "max-source-length source-prefix " +
				"adapter adapter-dir timeout stop-grace max-request-size max-waiting max-batch",
			"it matters only beyond loopback": "insecure",
		}},
		{line("dpt export --base-model owner/model --out export", []string{run}), "",
			flags{"it matters only for existing files": "force"}},
		{line("dpt model export --out model", model), "", nil},
		{line("dpt model get owner/model"), "", nil},
		{line("dpt model list"), "", nil},
		{line("dpt data get owner/data --out data"), "", flags{"the hub is not asked": "out subset"}},
		{line("dpt data preview --task cb"), "", flags{likeTraining: flagNames(t, "dpt train")}},
		{line("dpt data batches --task cb"), "", flags{likeTraining: flagNames(t, "dpt train")}},
		{line("dpt tokenize"), "", flags{"it needs standard input": "eos"}},
		{line("dpt bench step --batch 1 --source-length 1 --prompt-length 1 --time 1ms", model), `measured .*\n`,
			flags{"they show only among the timings, which vary": "time passes"}},
		{line("dpt completion bash"), "", nil},
		{line("dpt man --out man"), "", nil},
	}
}

// A flag must change what its command does, or make it fail. One that is parsed and then ignored
// leaves the user believing in a setting, as when --tls-cert is accepted and the port stays open.
func TestEveryFlagHasAnEffect(t *testing.T) {
	testutil.Extended(t)
	t.Setenv("HF_HUB_OFFLINE", "1")
	file := cmdtest.WriteFile(t, t.TempDir(), "empty", "")
	// The other coordinator's job has ended, because dpt wait would otherwise never return.
	other := startFinishedCoordinator(t, append(tinyJob(t), "--steps", "2", "--insecure")...)
	candidates := []string{
		"3", "2", "0.37", "7s", other.addr, "127.0.0.1:1",
		"a=127.0.0.1:1", "admin", "1/2", "rte", "pt", "bf16", file, t.TempDir(),
	}

	untried := map[string]bool{}
	for _, name := range []string{"dpt", "dpt-coord", "dpt-worker"} {
		addLeaves(untried, rootOf(name).Cobra())
	}

	for _, s := range situations(t) {
		command := findCommand(t, s.args)
		delete(untried, command.CommandPath())
		t.Run(command.CommandPath(), func(t *testing.T) {
			// An empty config file has no effect. If it seemed to have one, so would every flag.
			var plain string
			testutil.Eventually(t, "two equal runs", func() bool {
				plain = s.observe(t)
				return plain == s.observe(t, "--config="+file)
			})

			command.Flags().VisitAll(func(flag *pflag.Flag) {
				if s.isInvisible(flag.Name) {
					return
				}
				values := validValues(t, s, flag.Name, candidates)
				assert.NotEmptyf(t, values, "add a valid value of --%s to the candidates", flag.Name)

				hasEffect := func(value string) bool {
					return s.without(flag.Name).observe(t, "--"+flag.Name+"="+value) != plain
				}
				assert.Truef(t, slices.ContainsFunc(values, hasEffect), "--%s is ignored by %q", flag.Name, s.args)
			})
		})
	}
	assert.Empty(t, untried, "commands without a situation")
}

// without removes a flag and its value, because a second occurrence of a list would only extend it.
func (s situation) without(name string) situation {
	if i := slices.Index(s.args, "--"+name); i >= 0 {
		s.args = slices.Delete(slices.Clone(s.args), i, i+2)
	}
	return s
}

func (s situation) isInvisible(name string) bool {
	lists := slices.Concat(slices.Collect(maps.Values(s.invisible)), slices.Collect(maps.Values(invisibleEverywhere)))
	return slices.Contains(strings.Fields(strings.Join(lists, " ")), name)
}

func flagNames(t *testing.T, command string) (names string) {
	findCommand(t, strings.Fields(command)).Flags().VisitAll(func(f *pflag.Flag) { names += f.Name + " " })
	return names
}

func addLeaves(paths map[string]bool, c *cobra.Command) {
	if !c.HasSubCommands() {
		paths[c.CommandPath()] = true
	}
	for _, child := range c.Commands() {
		addLeaves(paths, child)
	}
}

func findCommand(t *testing.T, args []string) *cobra.Command {
	c, _, err := rootOf(args[0]).Cobra().Find(args[1:])
	require.NoError(t, err)
	return c
}

// validValues returns the values that the parser accepts for a flag. Rejecting any other says
// nothing about what the command does with it.
func validValues(t *testing.T, s situation, name string, candidates []string) []string {
	flag := findCommand(t, s.args).Flags().Lookup(name)
	if flag.Value.Type() == "bool" {
		return []string{"true", "false"}
	}
	if choices := strings.Split(flag.Value.Type(), "|"); len(choices) > 1 {
		return choices
	}
	return slices.DeleteFunc(slices.Clone(candidates), func(value string) bool { return flag.Value.Set(value) != nil })
}

// volatile matches what changes from run to run: tokens and keys, random IDs, and the digits of
// times, ports and rates.
var volatile = regexp.MustCompile(
	`dpt1\.\S+|/key/\w+|\b[0-9a-f]{6,}\b|(time|seconds)=\S+|:\d{5}\b|\d+(\.\d+)? ?[mµ]?s\b|\S+ \S+ of memory`)

// sweepID matches the random ID in sweep.json.
var sweepID = regexp.MustCompile(`"id": "\w+"`)

// observe runs the command with more arguments in an empty directory, and describes what it does.
func (s situation) observe(t *testing.T, more ...string) string {
	dir := t.TempDir()
	t.Chdir(dir)

	// A warning ends the run too, because a command may retry forever.
	until := regexp.MustCompile(strings.TrimPrefix(s.until+`|retrying`, "|"))
	p := startProgram(t, s.args, more)
	testutil.Eventually(t, fmt.Sprint(s.args, more), func() bool {
		log := p.log.String()
		// A coordinator may describe its job before it has written job.json.
		trains := s.args[0] == "dpt-coord" || s.args[1] == "train"
		lacksJobFile := trains && strings.Contains(log, "msg=job ") && !hasJobFile()
		return p.hasExited() || until.MatchString(log) && !lacksJobFile
	})
	output := p.log.String()
	if at := until.FindStringIndex(output); at != nil {
		output = output[:at[1]] // What follows depends on how soon the command stops.
	}
	p.stop()

	description := volatile.ReplaceAllString(strings.ReplaceAll(output, dir, ""), "")
	for _, name := range slices.Sorted(maps.Keys(readTree(t, "."))) {
		description += describeFile(t, name, s.until != "")
	}
	return description
}

// hasJobFile reports whether a job.json exists below the working directory, in the directory of
// --out or in the default one, runs/TASK.
func hasJobFile() bool {
	inOut, _ := filepath.Glob("*/job.json")
	inDefault, _ := filepath.Glob("runs/*/job.json")
	return len(inOut)+len(inDefault) > 0
}

// describeFile returns what a file shows of the flags. Most files of a stopped command depend on
// how far it got. job.json lists all flags, used or not, so only its settings count.
func describeFile(t *testing.T, name string, stopped bool) string {
	switch base := filepath.Base(name); {
	case base == "job.json" && !strings.HasPrefix(name, "sweep/"):
		f, err := run.Open(filepath.Dir(name))
		require.NoError(t, err)
		settings, err := json.Marshal(f.Settings)
		require.NoError(t, err)
		return name + string(settings)
	case base == "sweep.json":
		return name + sweepID.ReplaceAllString(string(testutil.ReadFile(t, name)), "")
	case base == "format":
		return name
	case stopped:
		return ""
	}
	info, err := os.Stat(name)
	require.NoError(t, err)
	if strings.HasSuffix(name, ".pem") { // The length of a signature varies.
		return name
	}
	return fmt.Sprint(name, info.Size())
}
