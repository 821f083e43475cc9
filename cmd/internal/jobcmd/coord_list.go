package jobcmd

import (
	"context"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordpb"
)

func listCommand() *cli.Command {
	var f coordFlags
	cmd := cli.NewCommand("dpt coord list", "--coord ADDRESS",
		"Lists the replicas of a running coordinator: who leads, who has a vote or is a learner, and who lacks "+
			"entries of the log or does not answer.")
	cmd.Short = "List replicas"
	cmd.Examples = []cli.Example{{Command: "dpt coord list --coord trainer:7070"}}
	f.bind(cmd.Group("Coordinator"))
	f.security.Bind(cmd.Group("Security"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		list := func(ctx context.Context, c grpc.ClientConnInterface) (*coordpb.ReplicaList, error) {
			return coordpb.NewReplicasClient(c).Members(ctx, &coordpb.ListReplicas{})
		}
		members, err := askCoordinator(ctx, &f, list)
		if err != nil {
			return err
		}
		return writeReplicas(std.Out, members)
	}
	return cmd
}
