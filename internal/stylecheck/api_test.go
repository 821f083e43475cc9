package stylecheck

import (
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestAPIExamplesImportOnlyPublicPackages(t *testing.T) {
	root := os.DirFS("../..")
	page, err := fs.ReadFile(root, "docs/how-to/jobs.md")
	require.NoError(t, err)
	_, list, _ := strings.Cut(string(page), "## Use the Go API")

	imports := regexp.MustCompile(`"github.com/dptune/dpt/(.*)"`)
	for _, dir := range []string{"worker/local", "coordinator/client", "model/pipeline"} {
		path := dir + "/example_test.go"
		source, err := fs.ReadFile(root, path)
		require.NoError(t, err)
		for _, match := range imports.FindAllStringSubmatch(string(source), -1) {
			assert.Contains(t, list, "`"+match[1]+"`", path)
		}
	}
}
