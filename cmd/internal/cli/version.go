package cli

import (
	"cmp"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"strings"
)

// release is the changelog's first version. A build of an untagged commit reports it with "-dev".
const release = "0.14.0"

// pseudoVersion matches the time and the commit in a version that the toolchain has made up.
var pseudoVersion = regexp.MustCompile(`\d{14}-([0-9a-f]{12})`)

// version and revision override the toolchain's build information. Builds without a git checkout
// set them with the linker's -X flag.
var version, revision string

// VersionText returns the output of --version.
func VersionText(name string, engines []string) string {
	v, commit := readVersion()
	text := fmt.Sprintf("%s %s\ncommit %s\n%s %s/%s\n",
		name, v, commit, runtime.Version(), runtime.GOOS, runtime.GOARCH)
	if len(engines) > 0 {
		text += "engines: " + strings.Join(engines, ", ") + "\n"
	}
	return text
}

// Version returns the module version and commit, which peers compare to detect mixed builds.
func Version() string {
	v, commit := readVersion()
	return v + " " + commit
}

func readVersion() (v, commit string) {
	v, commit = "unknown", "unknown"
	if info, ok := debug.ReadBuildInfo(); ok {
		v, commit = buildVersion(info)
	}
	return cmp.Or(version, v), cmp.Or(revision, commit)
}

// buildVersion returns the module version and the commit, which is marked if the tree was dirty.
func buildVersion(info *debug.BuildInfo) (v, commit string) {
	v = info.Main.Version
	commit = "unknown"

	// "go install" of a module records no more of its commit than its version has.
	switch pseudo := pseudoVersion.FindStringSubmatch(v); {
	case pseudo != nil:
		v, commit = release+"-dev", pseudo[1]
	case v == "" || v == "(devel)":
		v = release + "-dev"
	default:
		commit = "of the tag " + v
	}

	modified := false
	for _, s := range info.Settings {
		switch s.Key {
		case "vcs.revision":
			commit = s.Value
		case "vcs.modified":
			modified = s.Value == "true"
		}
	}

	if modified {
		commit += " (modified)"
	}
	return v, commit
}
