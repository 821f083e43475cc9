package jobcmd

import (
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/format"
)

// writeWorkers prints a table of workers: how fast they are, and how much later than the first one
// they have computed their part of a step.
func writeWorkers(w io.Writer, workers []*coordpb.Worker) error {
	t := tabwriter.NewWriter(cli.Printable(w), 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "WORKER\tHOST\tSTATE\tROWS/S\tLAG\tMEMORY\tSTEPS\tENGINE")
	for _, o := range workers {
		var speed, lag, memory string
		if o.Speed > 0 {
			speed, lag = fmt.Sprintf("%.1f", o.Speed), format.Duration(o.LagSeconds)
		}
		if o.Memory > 0 {
			memory = format.Bytes(o.Memory)
		}
		state := o.State
		if o.Reason != "" {
			state += ": " + strings.Join(strings.Fields(o.Reason), " ")
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\t%d\t%s\n", o.Id, o.Host, state, speed, lag, memory, o.Steps, o.Engine)
	}
	return t.Flush()
}
