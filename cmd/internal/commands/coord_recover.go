package commands

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
)

func coordRecoverCommand() *cli.Command {
	var dir string
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt coord recover", "--state-dir DIR",
		"Convert a stopped replica into a single-replica cluster after a majority has been permanently lost. Steps "+
			"missing from its log are lost, so choose the most up-to-date survivor. Then start it with the "+
			"printed --peers, and the others with the same --peers and empty state directories; the leader adds them.")
	cmd.Short = "Recover from a permanent loss of quorum"
	cmd.Notes = "If the other replicas are only temporarily down, restart them instead. After recovery, a replica " +
		"that returns with its old log is rejected. If the replica has not received the latest trainer state, " +
		"nothing is changed."
	cmd.Examples = []cli.Example{{Command: "dpt coord recover --state-dir runs/record/state"}}
	g := cmd.Group("Replica")
	g.String(&dir, "state-dir", "recover the raft log in `DIR`, usually OUT/state", cli.NotEmpty).
		Required()
	log.Bind(g)

	cmd.Run = func(_ context.Context, std cli.IO) error {
		r, err := coordinator.Recover(dir, coordinator.Storage{}, log.Logger(std.Err))
		if err != nil {
			return err
		}

		report := fmt.Sprintf("Recovered replica %s as a single-replica cluster, at committed step %d of %d. "+
			"Any later steps are lost.\n", r.Replica, r.Step, r.Total)
		if r.Peers != nil {
			report += fmt.Sprintf("Start this replica, and then the others with empty directories. Give each one "+
				"this list, with any address that has changed, and omit --join:\n\n    --peers %s\n", r.Peers)
		}
		_, err = fmt.Fprint(std.Out, report)
		return err
	}

	return cmd
}
