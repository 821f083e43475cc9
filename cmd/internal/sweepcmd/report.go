package sweepcmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/sweep/report"
)

// Report returns the "dpt report" command.
func Report() *cli.Command {
	cmd := cli.NewCommand("dpt report", "DIR",
		"Renders the tables and figures of a sweep from the results in its directory: report.html, a page that needs "+
			"no other file; the same as report.md; tables.csv; and every figure as SVG and PNG. A sweep that is still "+
			"running has what is finished.")
	cmd.Short = "Render a sweep's tables and figures"
	cmd.Examples = []cli.Example{{Text: "After a sweep, or while it runs:", Command: "dpt report runs/table1"}}
	cmd.MaxArgs = 1
	cmd.Run = func(_ context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no directory given, want one that dpt sweep wrote")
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
