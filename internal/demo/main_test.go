package main

import (
	"io"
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
