// Command changed prints the test suites whose paths have changed since a commit, one per line.
//
//	go run ./internal/dev/changed .github/suite-paths.yml main
//
// Uncommitted changes and new files count too. If the commit is on another branch, that branch's own
// changes do not count. Run the command in the root of the checkout.
package main

import (
	"fmt"
	"maps"
	"os"
	"os/exec"
	"slices"

	"go.yaml.in/yaml/v4"
)

func main() {
	if len(os.Args) != 3 {
		fmt.Fprintln(os.Stderr, "usage: changed SUITE_PATHS COMMIT")
		os.Exit(2)
	}

	suites, err := changedSuites(os.Args[1], os.Args[2])
	if err != nil {
		fmt.Fprintln(os.Stderr, "changed:", err)
		os.Exit(1)
	}
	for _, suite := range suites {
		fmt.Println(suite)
	}
}

// changedSuites returns the sorted names of the suites in a file whose paths have changed since a commit.
func changedSuites(file, since string) ([]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	var patterns map[string]any
	if err := yaml.Unmarshal(text, &patterns); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}

	var suites []string
	for _, suite := range slices.Sorted(maps.Keys(patterns)) {
		paths := pathspecs(patterns[suite])
		edited, err := git([]string{"diff", "--name-only", "--merge-base", "--end-of-options", since}, paths)
		if err != nil {
			return nil, err
		}
		added, err := git([]string{"ls-files", "--others", "--exclude-standard"}, paths)
		if err != nil {
			return nil, err
		}
		if len(edited) > 0 || len(added) > 0 {
			suites = append(suites, suite)
		}
	}
	return suites, nil
}

// pathspecs turns a pattern, or nested lists of them, into Git's notation.
func pathspecs(patterns any) (paths []string) {
	list, isList := patterns.([]any)
	if !isList {
		return []string{fmt.Sprint(":(glob)", patterns)}
	}
	for _, item := range list {
		paths = append(paths, pathspecs(item)...)
	}
	return paths
}

// git returns the output of a Git command for the given paths.
func git(args, paths []string) ([]byte, error) {
	cmd := exec.Command("git", slices.Concat(args, []string{"--"}, paths)...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("git %s: %w", args[0], err)
	}
	return out, nil
}
