package commands

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dashboard"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/web"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
)

type dashboardOptions struct {
	coord  flags.Coordinator
	listen string
	log    cli.Log
}

// dashboardCommand returns the "dpt dashboard" command.
func dashboardCommand() *cli.Command {
	o := dashboardOptions{listen: "127.0.0.1:0", log: cli.DefaultLog()}
	cmd := cli.NewCommand("dpt dashboard", "[RUN_DIR | --coord ADDRESS]",
		"Serve a dashboard on this machine and print its URL. The command connects to the coordinator with its own "+
			"certificate, so the browser needs none. With RUN_DIR, it can also show and compare completed runs.")
	cmd.Service = true
	cmd.Short = "Monitor a job in a browser"
	cmd.AcceptRunDir()
	cmd.Common = []string{"out", "coord", "token", "listen"}

	cmd.Examples = []cli.Example{
		{Command: "env DPT_TOKEN=TOKEN dpt dashboard --coord trainer:7070"},
		{Text: "Show a local sweep with its tables and figures:", Command: "dpt dashboard runs/table1"},
		{Text: "Show all runs in a directory:", Command: "dpt dashboard runs"},
	}

	g := o.coord.BindWithDir(cmd)
	g.String(&o.listen, "listen", "listen on the loopback `ADDRESS`; port 0 picks a free port", cli.HostPort)
	o.log.Bind(cmd.Group("Logging"))

	cmd.Run = func(ctx context.Context, std cli.IO) error { return o.run(ctx, cmd, std) }
	return cmd
}

func (o *dashboardOptions) run(ctx context.Context, cmd *cli.Command, std cli.IO) error {
	if !cli.Loopback(o.listen) {
		return cmd.Usagef("--listen %s: want a loopback address such as 127.0.0.1:0", o.listen)
	}

	var page dashboard.Dashboard
	memory := rundir.NewMemory()
	defer memory.Close()
	if err := connectDashboard(ctx, cmd, &o.coord, memory, &page); err != nil {
		return err
	}

	l, err := cli.Listen("listen", o.listen)
	if err != nil {
		return err
	}

	logger := o.log.Logger(std.Err)
	server := web.Start(l, web.Config{
		Program: "dpt", Version: cli.Version(), Key: rand.Text(), PrivateMetrics: true, Logger: logger,
	})
	defer server.Close()

	page.Register(server.Handle)
	if std.OutIsLog() && !cli.MayShowSecret(std.Out) {
		flags.LogURL(server, "", "watch in a browser", logger, std.Err)
	} else if _, err := fmt.Fprintln(std.Out, server.URL("")); err != nil {
		return err
	}

	page.Retain(ctx)
	return nil
}

// answerTimeout is how long a page waits for a coordinator before it shows the run's files.
const answerTimeout = 3 * time.Second

// connectDashboard points page at the directory, which it then follows as dpt status does, or else at
// the coordinator.
func connectDashboard(
	ctx context.Context, cmd *cli.Command, f *flags.Coordinator, memory *rundir.Memory, page *dashboard.Dashboard,
) error {
	if f.Dir != "" {
		page.Name = flags.RunName(f.Dir)

		reader := dirReader(cmd, f)
		reader.Timeout = answerTimeout
		reader.Memory = memory
		page.WatchDir(reader)
		_, err := readDir(ctx, reader) // Report an invalid directory at startup.
		return err
	}

	c, err := f.Connect(cmd, client.Config{AnyJob: true})
	if err != nil {
		return err
	}

	if _, err := c.Status(ctx); err != nil { // Report a wrong address or token at startup.
		return err
	}
	page.Watch(coordpb.NewJobServiceClient(c))
	page.WatchReplicas(coordpb.NewReplicasClient(c))
	return nil
}
