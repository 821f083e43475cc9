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

func TestExamplesImportOnlyPublicPackages(t *testing.T) {
	root := os.DirFS("../..")
	page, err := fs.ReadFile(root, "docs/how-to/jobs.md")
	require.NoError(t, err)
	_, list, _ := strings.Cut(string(page), "## Use the Go API")

	examples, _ := fs.Glob(root, "*/example_test.go")
	nested, _ := fs.Glob(root, "*/*/example_test.go")
	require.NotEmpty(t, nested)

	imports := regexp.MustCompile(`"github.com/dptune/dpt/(.*)"`)
	for _, path := range append(examples, nested...) {
		source, err := fs.ReadFile(root, path)
		require.NoError(t, err)
		for _, match := range imports.FindAllStringSubmatch(string(source), -1) {
			assert.Contains(t, list, "`"+match[1]+"`", path)
		}
	}
}
