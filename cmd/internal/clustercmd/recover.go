package clustercmd

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/replica"
)

func recoverCommand() *cli.Command {
	var dir string
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt coord recover", "--state-dir DIR",
		"Makes the log of one stopped replica that of a coordinator which is alone, for when a majority of the "+
			"replicas is lost for good. Steps that the others had committed and this one has not are lost: of several "+
			"replicas that are left, take the one with the most steps. Then start it with the same command as before, "+
			"and the others with empty data directories: its leader adds them.")
	cmd.Short = "Recover from a permanent loss of quorum"
	cmd.Notes = "Not for a majority that is only down: start that instead. A replica that turns up later with its " +
		"old log is refused."
	cmd.Examples = []cli.Example{{Command: "dpt coord recover --state-dir runs/record/state"}}
	g := cmd.Group("Replica")
	g.String(&dir, "state-dir", "`DIR` of its log: dpt-coord's --state-dir, or OUT/state", cli.NotEmpty).
		Required().Alias("data-dir")
	log.Bind(g)
	cmd.Run = func(_ context.Context, std cli.IO) error {
		r, err := replica.Recover(dir, log.Logger(std.Err))
		if err != nil {
			return err
		}
		of := "before any job"
		if r.JobID != "" {
			of = fmt.Sprintf("at committed step %d of %d", r.Step, r.Total)
		}
		_, err = fmt.Fprintf(std.Out, "The log of replica %s goes on alone, %s; later steps of the others are lost.\n",
			r.Replica, of)
		return err
	}
	return cmd
}
