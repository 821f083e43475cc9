package cli

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/pflag"
)

// The operating system takes s3://bucket/run for a relative path. A job would write its result to a
// local directory named "s3:", report success, and lose the result with its machine. Every flag that
// may name a local path therefore refuses a URL.

// pathPlaceholder matches the placeholders in the usage text of those flags.
var pathPlaceholder = regexp.MustCompile(`\b(DIR|FILE|PATH|OUT|RUN|MODEL|TASK)\b`)

// urlPattern matches a URL at the start of a value, of an item in a list, or of the path in NAME=PATH.
// One slash suffices, because Python's pathlib and filepath.Clean remove the second.
var urlPattern = regexp.MustCompile(`(?:^|[,=])([A-Za-z][A-Za-z0-9+.-]+):/`)

// NotURL requires a value that is not a URL. Flags whose placeholder is a path have this check anyway.
func NotURL(path string) error {
	match := urlPattern.FindStringSubmatch(path)
	if match == nil {
		return nil
	}

	var remedy string
	switch strings.ToLower(match[1]) {
	case "file":
		remedy = "omit file://"
	case "http", "https", "hf":
		remedy = "download the files first, or name a repository on the hub as OWNER/NAME; to publish a result, " +
			"upload it afterward"
	default:
		remedy = "mount the bucket and pass its directory, or use a local path and copy the files"
	}
	return fmt.Errorf("found a URL, want a local path; %s", remedy)
}

// AcceptURLs lets a flag that names a path also take the URLs with the given prefix.
func (f *Flag) AcceptURLs(prefix string) *Flag {
	f.urlPrefix = prefix
	return f
}

// checkURL refuses a URL as the value of a flag that names a path.
func (f *Flag) checkURL(text string) error {
	placeholder, _ := pflag.UnquoteUsage(f.flag)
	namesPath := pathPlaceholder.MatchString(placeholder)
	isAccepted := f.urlPrefix != "" && strings.HasPrefix(text, f.urlPrefix)
	if !namesPath || isAccepted {
		return nil
	}
	return NotURL(text)
}
