package main

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestCompareAcceptsEqualDigests(t *testing.T) {
	run := summary{Before: scores{Accuracy: 34.4}, After: scores{Accuracy: 100}, StateDigest: "3107"}
	var out strings.Builder
	require.NoError(t, compare(&out, run, run))
	assert.Contains(t, out.String(), "With failures  34.4 to 100.0  3107")
}

func TestCompareRejectsOtherDigests(t *testing.T) {
	assert.Error(t, compare(io.Discard, summary{StateDigest: "3107"}, summary{StateDigest: "3108"}))
	assert.Error(t, compare(io.Discard, summary{}, summary{}), "both digests are missing")
}

func TestEachDemoHasANewDirectory(t *testing.T) {
	parent := filepath.Join(t.TempDir(), "runs", "demo")
	first, err := newRunDir(parent)
	require.NoError(t, err)
	assert.Equal(t, filepath.Join(parent, "1"), first)

	usersFile := filepath.Join(parent, "2")
	require.NoError(t, os.WriteFile(usersFile, []byte("notes"), 0o600))
	second, err := newRunDir(parent)
	require.NoError(t, err)
	assert.Equal(t, filepath.Join(parent, "3"), second)
	assert.DirExists(t, first)
	assert.FileExists(t, usersFile)
}
