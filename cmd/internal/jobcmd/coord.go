package jobcmd

import (
	"fmt"
	"io"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// Coord returns the "dpt coord" command.
func Coord() *cli.Command {
	cmd := cli.NewParent("dpt coord",
		"Lists and changes the replicas of a running coordinator. The job goes on meanwhile.")
	cmd.Short = "Manage coordinator replicas"
	cmd.Examples = []cli.Example{
		{Command: "dpt coord list --coord trainer:7070"},
		{Command: "dpt coord add --coord trainer:7070 --id d --addr spare:7071"},
	}
	cmd.Add("Commands", listCommand(), addCommand(), removeCommand(), recoverCommand())
	return cmd
}

// writeReplicas prints a line for each replica: its id, its address, what it is, and what is wrong.
func writeReplicas(w io.Writer, list *coordpb.ReplicaList) error {
	var b strings.Builder
	for _, r := range list.Replicas {
		role := "voter"
		switch {
		case r.Id == list.Leader:
			role = "leader"
		case r.Learner:
			role = "learner"
		}
		fmt.Fprintf(&b, "%s\t%s\t%s", r.Id, r.Addr, role)
		switch {
		case r.Id == list.Leader:
		case r.SilentSeconds > 0:
			b.WriteString("\tdoes not answer")
		case r.Lag > 0:
			fmt.Fprintf(&b, "\t%d entries behind", r.Lag)
		}
		b.WriteByte('\n')
	}
	_, err := io.WriteString(w, b.String())
	return err
}
