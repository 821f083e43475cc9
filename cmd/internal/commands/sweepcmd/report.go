package sweepcmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/sweep/report"
)

// Report returns the "dpt report" command.
func Report() *cli.Command {
	cmd := cli.NewCommand("dpt report", "DIR",
		"Render a sweep's results as a self-contained report.html, report.md, tables.csv, and SVG and PNG figures. "+
			"The shards in DIR are merged. For a running sweep, the report covers the completed runs.")
	cmd.Short = "Render a sweep's tables and figures"
	cmd.Examples = []cli.Example{{Text: "After a sweep, or while it runs:", Command: "dpt report runs/table1"}}
	cmd.MaxArgs = 1

	cmd.Run = func(_ context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no directory given; pass the output directory of dpt sweep")
		}
		path, err := report.Write(cmd.Arg(0))
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(std.Out, path)
		return err
	}

	return cmd
}
