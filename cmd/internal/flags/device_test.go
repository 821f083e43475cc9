package flags

import (
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/model"
)

func TestDeviceOptions(t *testing.T) {
	parse := func(args string) (model.Options, error) {
		var f Device
		cmd := cli.NewCommand("test", "", "")
		f.Bind(cmd.Group("Engine"))
		if err := cmd.Parse(strings.Fields(args)); err != nil {
			t.Fatal(err)
		}
		return f.Options(cmd)
	}
	o, err := parse("--cpu --threads 3 --max-memory 2")
	if err != nil || o.Device != model.CPU || o.Threads != 3 || o.MaxMemory != 2<<20 {
		t.Errorf("got %+v, %v", o, err)
	}
	for _, args := range []string{"--cpu --gpu 0", "--engine unknown", "--dtype f8"} {
		if _, err := parse(args); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}
