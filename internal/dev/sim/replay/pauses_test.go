package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// pauseRarity names packages in strings. If one of them moved, the simulation would still pass, but
// pause in other places than intended.
func TestPausedPackagesExist(t *testing.T) {
	project := regexp.MustCompile(`const project = "(.*)"`).FindStringSubmatch(pauseAddition)
	require.NotNil(t, project)
	source := strings.ReplaceAll(pauseAddition, `project+"`, `"`+project[1])
	prefixes := regexp.MustCompile(`pausePrefix\(function, "(.*?)\.?"\)`).FindAllStringSubmatch(source, -1)
	require.NotEmpty(t, prefixes)

	for _, prefix := range prefixes {
		out, err := exec.Command("go", "list", "-find", prefix[1]).CombinedOutput()
		assert.NoError(t, err, string(out))
	}
}
