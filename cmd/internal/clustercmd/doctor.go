package clustercmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"runtime"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
)

const (
	// doctorWait bounds how long one machine is waited for.
	doctorWait = 5 * time.Second
	// clockTolerance is how far clocks may be apart before somebody should do something.
	clockTolerance = 5.0 // seconds
	// certificateLeft is the validity below which a certificate should be renewed.
	certificateLeft = 14 * 24 * time.Hour
)

// What to do about a clock, and about a connection that fails with TLS.
const (
	setClock        = "let the machines take their time from a server (chrony, systemd-timesyncd)"
	useCertificates = "give --tls-cert, --tls-key and --tls-ca here and there, with certificates of one CA, or none " +
		"on both sides; dpt certs makes them"
)

// finding is what dpt doctor says of a machine.
type finding struct {
	machine string
	found   string
	do      string // what to do about it; "" if all is well
}

// Doctor returns the "dpt doctor" command.
func Doctor() *cli.Command {
	var f flags.Coordinator
	cmd := cli.NewCommand("dpt doctor", "[--coord ADDRESS,... | --out DIR]",
		"Checks this machine, the coordinator's replicas and all workers: whether their ports are reached, TLS and "+
			"certificates, clocks, versions, whether they hold the job's model, and engines. It prints a line for "+
			"each, with what to do where something is wrong, and then ends with code 1.")
	cmd.Short = "Diagnose cluster problems"
	cmd.Examples = []cli.Example{{Command: "dpt doctor --coord h1:7070,h2:7070,h3:7070 --insecure"}}
	f.BindWithDir(cmd)
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.Check(cmd); err != nil {
			return err
		}
		c, err := f.Client(client.Config{
			Timeout: doctorWait, RetryTimeout: time.Nanosecond, Logger: cli.Log{Quiet: true}.Logger(std.Err),
		})
		if err != nil {
			return err
		}

		all := []finding{{
			machine: "this machine",
			found: fmt.Sprintf("dpt %s, engines %s, %s, %s of memory free", cli.Version(), strings.Join(model.Engines(), ", "),
				format.Count(runtime.NumCPU(), "CPU"), format.Bytes(sysmem.Available())),
		}}
		for _, addr := range f.Addrs {
			probes, err := c.Probe(ctx, addr)
			if err != nil {
				all = append(all, finding{addr, err.Error(), "check the name and this machine's DNS settings"})
			}
			for _, p := range probes {
				all = append(all, examineReplica(p.Addr, p.Err, &p.Peer))
			}
		}
		asked := time.Now()
		list, err := c.List(ctx, false)
		if err == nil {
			all = append(all, examineLeader(list, cli.Version(), asked, time.Now()))
			all = append(all, examineMembers(ctx, c)...)
			for _, w := range list.Cluster.GetWorkers() {
				all = append(all, examineWorker(w, list.Version))
			}
			if waiting := list.Cluster.GetWaiting(); waiting != "" {
				all = append(all, finding{"the job", "does not go on", waiting})
			}
		} else if slices.ContainsFunc(all[1:], func(f finding) bool { return f.do == "" }) { // replicas answer
			all = append(all, finding{"the coordinator", "has no leader that answers",
				"see to it that a majority of its replicas runs, and reaches one another's --raft-listen"})
		}
		bad, err := writeFindings(std.Out, all)
		if err != nil {
			return err
		}
		if bad > 0 {
			return fmt.Errorf("found %s", format.Count(bad, "problem"))
		}
		return nil
	}
	return cmd
}

// writeFindings prints a line for each finding, and returns how many are problems.
func writeFindings(w io.Writer, all []finding) (bad int, err error) {
	t := tabwriter.NewWriter(cli.Printable(w), 0, 0, 2, ' ', 0)
	for _, f := range all {
		mark := "ok"
		if f.do != "" {
			mark, f.found = "PROBLEM", f.found+": "+f.do
			bad++
		}
		fmt.Fprintf(t, "%s\t%s\t%s\n", mark, f.machine, strings.Join(strings.Fields(f.found), " "))
	}
	return bad, t.Flush()
}

// examineReplica judges how a replica has answered. p has no address if it was not reached.
func examineReplica(machine string, err error, p *peer.Peer) finding {
	if refused, ok := errors.AsType[*auth.RefusedError](err); ok {
		reason, _, _ := strings.Cut(refused.Reason, "; ")
		return finding{machine, reason, useCertificates}
	}
	f := finding{machine: machine, found: "leads"}
	reason := ""
	if err != nil {
		reason = dial.Reason(err)
	}
	switch {
	case err == nil:
	case p.Addr == nil && strings.Contains(reason, "refused"):
		f.found, f.do = reason, "start dpt-coord there, with a --listen that other machines reach"
		return f
	case p.Addr == nil && client.IsUnavailable(err):
		f.found, f.do = reason, "open the port in the firewalls between, and see whether the machine runs"
		return f
	case client.IsUnavailable(err) && coordpb.RedirectOf(err) != "":
		f.found = "follows " + coordpb.RedirectOf(err)
	case client.IsUnavailable(err):
		f.found, f.do = reason, "see its log"
	default:
		f.found, f.do = reason, "use a certificate that may do this: see dpt certs"
		return f
	}
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		f.found += ", without TLS"
		return f
	}
	if certs := info.State.PeerCertificates; len(certs) > 0 {
		f.found += fmt.Sprintf(", %s until %s", tls.VersionName(info.State.Version),
			certs[0].NotAfter.Format(time.DateOnly))
		if time.Until(certs[0].NotAfter) < certificateLeft {
			f.do = "renew its certificate: see dpt certs"
		}
	}
	return f
}

// examineMembers asks the leader which of its replicas do not answer. A coordinator that runs alone
// has none.
func examineMembers(ctx context.Context, c *client.Client) (list []finding) {
	members, err := coordpb.NewReplicasClient(c).Members(ctx, &coordpb.ListReplicas{})
	if err != nil {
		return nil
	}
	for _, r := range members.Replicas {
		f := finding{machine: "replica " + r.Id, found: "has the whole log"}
		if r.Lag > 0 {
			f.found = fmt.Sprintf("lacks the last %d of the log's entries", r.Lag)
		}
		if r.SilentSeconds > 0 {
			f.found = "has not answered the leader for " + format.Duration(r.SilentSeconds)
			f.do = fmt.Sprintf("see whether it runs, and whether the others reach %s", r.Addr)
		}
		if r.Id != members.Leader {
			list = append(list, f)
		}
	}
	return list
}

// examineLeader judges the leader by its answer, which was asked for and came at these times.
func examineLeader(list *coordpb.JobList, version string, asked, came time.Time) finding {
	f := finding{
		machine: "leader " + list.Leader,
		found:   fmt.Sprintf("dpt %s, %s", list.Version, format.Count(len(list.Cluster.GetWorkers()), "worker")),
	}
	if list.Time > 0 {
		// The leader has read its clock between the question and the answer.
		at, ahead := time.Unix(0, list.Time), 0.0
		if at.Before(asked) {
			ahead = -asked.Sub(at).Seconds()
		} else if at.After(came) {
			ahead = at.Sub(came).Seconds()
		}
		f.found += ", " + describeClock(ahead, "this machine's")
		if math.Abs(ahead) > clockTolerance {
			f.do = setClock
		}
	}
	if list.Version != version {
		f.do = "install the same build here and there: this is dpt " + version
	}
	return f
}

func describeClock(ahead float64, than string) string {
	switch {
	case math.Abs(ahead) <= 1:
		return "clock as " + than
	case ahead > 0:
		return fmt.Sprintf("clock %s ahead of %s", format.Duration(ahead), than)
	}
	return fmt.Sprintf("clock %s behind %s", format.Duration(-ahead), than)
}

// examineWorker judges a worker by what the leader knows of it.
func examineWorker(w *coordpb.Worker, version string) finding {
	f := finding{machine: fmt.Sprintf("worker %s on %s", w.Id, w.Host)}
	parts := []string{w.State}
	if w.Reason != "" {
		parts[0] += " (" + w.Reason + ")"
	}
	if w.Engine != "" {
		parts = append(parts, "has the job's model", "engine "+w.Engine)
	}
	parts = append(parts, describeClock(w.ClockSeconds, "the leader's"))
	f.found = strings.Join(parts, ", ")
	_, port, _ := net.SplitHostPort(w.Addr)
	switch {
	case w.State == "unreachable":
		f.do = fmt.Sprintf("open port %s there for the other workers, or name an address that they reach by "+
			"--advertise", port)
	case w.State == "incompatible":
		f.do = "give it the job's model and the engine that the others have; the reason says which"
	case w.State == "suspended", w.State == "quarantined":
		f.do = "see what else keeps the machine or its network busy"
	case math.Abs(w.ClockSeconds) > clockTolerance:
		f.do = setClock
	case w.Version != version:
		f.do = fmt.Sprintf("install the leader's build: it has dpt %s, the leader %s", w.Version, version)
	}
	return f
}
