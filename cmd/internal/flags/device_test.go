package flags

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/model"
)

func TestDeviceOptions(t *testing.T) {
	parse := func(args string) (model.Options, error) {
		var f Device
		cmd := cli.NewCommand("test", "", "")
		f.Bind(cmd.Group("Engine"))
		if err := cmd.Parse(strings.Fields(args)); err != nil {
			return model.Options{}, err
		}
		return f.Options()
	}

	o, err := parse("--cpu --threads 3 --max-memory 2")
	require.NoError(t, err)
	assert.Equal(t, model.CPU, o.Device)
	assert.Equal(t, 3, o.Threads)
	assert.Equal(t, int64(2<<20), o.MaxMemory)

	for _, args := range []string{"--cpu --gpu 0", "--engine unknown", "--dtype f8"} {
		_, err := parse(args)
		assert.Errorf(t, err, "%s was accepted", args)
	}
}

func TestCPUFlagOverridesTheGPUVariable(t *testing.T) {
	t.Setenv("DPT_GPU", "0")
	var f Device
	cmd := cli.NewCommand("test", "", "")
	f.Bind(cmd.Group("Engine"))
	require.NoError(t, cmd.Parse([]string{"--cpu"}))

	o, err := f.Options()
	require.NoError(t, err)
	assert.Equal(t, model.CPU, o.Device)
}
