// Command replay runs a simulation seed deterministically. It builds the simulation's test binary
// with a patched Go runtime, whose randomness comes from the seed and which ignores the wall clock.
//
//	go run ./internal/dev/sim/replay -seed 17
//	go run ./internal/dev/sim/replay -o bin/simulation.test
//	go run ./internal/dev/sim/replay -dpt -o bin/paused/dpt
//
// The first form prints the trace of seed 17, and the second only builds the binary. The extended
// tests of package sim use the same binary, so their failures reproduce here. The third form builds
// the real program with that runtime, whose goroutines then pause at random if SIM_PAUSES is set.
package main

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

const (
	simulation = "github.com/dptune/dpt/internal/dev/sim"
	program    = "github.com/dptune/dpt/cmd/dpt"
)

func main() {
	if runtime := os.Getenv(linkVariable); runtime != "" {
		exit(runTool(runtime, os.Args[1:]))
	}
	out := flag.String("o", "", "write the test binary to this path")
	seed := flag.Int64("seed", -1, "run this seed")
	bug := flag.String("bug", "", "inject this bug (see package injected)")
	log := flag.Bool("log", false, "include process logs in the trace")
	dpt := flag.Bool("dpt", false, "build the real program instead of the test binary")
	flag.Parse()
	exit(run(*out, *seed, *bug, *log, *dpt))
}

// exit terminates the program, propagating the exit status of a failed subprocess.
func exit(err error) {
	if failed, ok := errors.AsType[*exec.ExitError](err); ok {
		os.Exit(max(1, failed.ExitCode()))
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "replay:", err)
		os.Exit(1)
	}
	os.Exit(0)
}

// run builds the binary at out, or in a temporary directory, and runs seed unless it is negative.
func run(out string, seed int64, bug string, log, dpt bool) error {
	if out == "" && seed < 0 {
		return errors.New("specify -o or -seed")
	}
	if dpt && seed >= 0 {
		return errors.New("the real program cannot replay a seed; remove -dpt or -seed")
	}

	dir, err := os.MkdirTemp("", "dpt-replay-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)

	if out == "" {
		out = filepath.Join(dir, "simulation.test")
	}
	out, err = filepath.Abs(out)
	if err != nil {
		return err
	}

	// Skip vet, which -toolexec would rerun on all dependencies.
	command, target := []string{"test", "-c", "-vet=off", "-tags", "replay,injectbugs"}, simulation
	if dpt {
		command, target = []string{"build"}, program
	}
	if err := build(dir, append(command, "-o", out), target); err != nil {
		return err
	}
	if seed < 0 {
		return nil
	}

	cmd := exec.Command(out, "-test.run", "^TestSimulation$", "-test.v", "-test.timeout", "0")
	cmd.Env = append(os.Environ(), fmt.Sprintf("SIM_FROM=%d", seed), "SIM_SEEDS=1", "SIM_BUG="+bug)
	if log {
		cmd.Env = append(cmd.Env, "SIM_LOG=1")
	}

	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

// linkVariable is set when the go command runs this program in place of a build tool. Its value is
// the path of the archive of the edited runtime.
const linkVariable = "DPT_REPLAY_RUNTIME"

// build compiles the patched runtime and runs a go command that links target against it. The patches
// do not change the runtime's export data, so other packages come from the build cache.
func build(dir string, command []string, target string) error {
	overlay, trimPaths, err := edit(dir)
	if err != nil {
		return err
	}

	list := []string{"list", "-export", "-overlay", overlay, "-f", "{{.Export}}"}
	goflags, err := output(exec.Command("go", "env", "GOFLAGS"))
	if err != nil {
		return err
	}
	if !slices.Contains(strings.Fields(goflags), "-trimpath") {
		// With -trimpath the go command itself names the originals in place of the edited copies.
		list = append(list, "-gcflags", "runtime=-trimpath="+trimPaths)
	}

	// A toolchain that GOTOOLCHAIN has downloaded is in the module cache, where overlays are forbidden.
	// The runtime needs no modules, so compile it outside of this module and with another cache.
	compile := exec.Command("go", append(list, "runtime")...)
	compile.Dir = dir
	compile.Env = append(compile.Environ(), "GOMODCACHE="+filepath.Join(dir, "modules"))
	runtime, err := output(compile)
	if err != nil {
		return err
	}

	self, err := os.Executable()
	if err != nil {
		return err
	}

	// The go command does not know that runTool replaces the runtime. Without the name of its archive
	// in the flags, it would take an existing binary with other patches for up to date.
	identity := "-ldflags=-X main.patchedRuntime=" + filepath.Base(runtime)
	tool := `"` + self + `"` // The value of -toolexec is split at spaces, unless it is quoted.
	cmd := exec.Command("go", append(command, identity, "-toolexec", tool, target)...)
	cmd.Env = append(os.Environ(), linkVariable+"="+runtime)
	cmd.Stdout = os.Stderr
	cmd.Stderr = os.Stderr
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("build %s: %w", target, err)
	}

	return nil
}

// runTool runs a tool of the build. The linker gets the edited runtime's archive in place of the
// usual one.
func runTool(runtime string, args []string) error {
	name := strings.TrimSuffix(filepath.Base(args[0]), ".exe")
	for i, a := range args {
		if name != "link" || a != "-importcfg" || i+1 == len(args) {
			continue
		}

		data, err := os.ReadFile(args[i+1])
		if err != nil {
			return err
		}

		lines := strings.Split(string(data), "\n")
		found := 0
		for k, line := range lines {
			if strings.HasPrefix(line, "packagefile runtime=") {
				lines[k] = "packagefile runtime=" + runtime
				found++
			}
		}

		if found != 1 {
			return fmt.Errorf("%s: found the runtime %d times, want once", args[i+1], found)
		}
		if err := os.WriteFile(args[i+1], []byte(strings.Join(lines, "\n")), 0o644); err != nil {
			return err
		}
	}

	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdin = os.Stdin
	cmd.Stdout = os.Stdout
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

// output runs a command and returns what it prints to standard output.
func output(cmd *exec.Cmd) (string, error) {
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w", strings.Join(cmd.Args, " "), err)
	}
	return strings.TrimSpace(string(out)), nil
}
