package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
)

// Submit appends a job to the queue. It is idempotent: resubmitting the same name and settings
// returns the existing job. Paths in s refer to the coordinator's file system.
func (c *Client) Submit(ctx context.Context, name string, s job.Settings) (*coordpb.Job, error) {
	settings, err := s.Request()
	if err != nil {
		return nil, err
	}

	return coordpb.NewJobsClient(c).Submit(ctx, &coordpb.SubmitJob{Name: name, Settings: settings})
}

// Inspect describes a model, an adapter or data on the coordinator's machine. Use it as
// resolver.Loader.InspectRemote.
func (c *Client) Inspect(ctx context.Context, files job.Files) (job.Description, error) {
	request := &coordpb.InspectFiles{Model: files.Model, Adapter: files.Adapter}
	if files.Data != nil {
		query, err := json.Marshal(files.Data)
		if err != nil {
			return job.Description{}, err
		}
		request.Data = query
	}

	reply, err := coordpb.NewJobsClient(c).Inspect(ctx, request)
	if err != nil {
		return job.Description{}, err
	}

	var description job.Description
	if err := json.Unmarshal(reply.Description, &description); err != nil {
		return job.Description{}, fmt.Errorf("decode the coordinator's description of the files: %w", err)
	}
	return description, nil
}

// NotFoundError reports that no job has the requested name or ID.
type NotFoundError struct{ Job string }

func (e *NotFoundError) Error() string { return fmt.Sprintf("no job has the name or id %q", e.Job) }

// Permanent returns true, like [Error.Permanent] for a rejected request.
func (e *NotFoundError) Permanent() bool { return true }

// List returns the jobs with the given names or IDs, or all jobs if there are no names. If details
// is set, it includes their settings and evaluations. An unknown name is a *[NotFoundError].
func (c *Client) List(ctx context.Context, details bool, names ...string) (*coordpb.JobList, error) {
	list, err := coordpb.NewJobsClient(c).List(ctx, &coordpb.ListJobs{Evaluations: details, Names: names})
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		if !slices.ContainsFunc(list.Jobs, func(j *coordpb.Job) bool { return j.Id == name || j.Name == name }) {
			return nil, &NotFoundError{Job: name}
		}
	}
	return list, nil
}

// Cancel cancels a queued or running job by name or ID.
func (c *Client) Cancel(ctx context.Context, name string) (*coordpb.Job, error) {
	return coordpb.NewJobsClient(c).Cancel(ctx, &coordpb.CancelJob{Job: name})
}

// Watch follows a job across leader changes and returns its final state, whether it finished,
// failed or was canceled. If onUpdate is not nil, it is called as described for [Watcher.OnUpdate].
// [Config.RetryTimeout] applies to each outage separately.
func (c *Client) Watch(
	ctx context.Context, req *coordpb.WatchJob, onUpdate func(*coordpb.JobUpdate),
) (*coordpb.Job, error) {
	connected := false
	w := &Watcher{OnUpdate: func(u *coordpb.JobUpdate) {
		connected = connected || proto.Size(u) > 0
		if onUpdate != nil {
			onUpdate(u)
		}
	}}

	proto.Merge(&w.Request, req)
	for {
		connected = false
		err := w.Watch(ctx, coordpb.NewJobsClient(c))
		switch {
		case err == nil:
			return w.Job(), nil
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case !connected || !IsUnavailable(err):
			return nil, err
		}
	}
}

// Probe is the response of a single replica.
type Probe struct {
	Addr string
	Peer peer.Peer // Peer.Addr is nil if no connection was established.
	Err  error     // Err is nil if the replica is the leader.
}

// Probe sends one request to each replica that addr resolves to, without redirects or retries.
func (c *Client) Probe(ctx context.Context, addr string) ([]Probe, error) {
	if err := c.redeemToken(ctx); err != nil {
		return []Probe{{Addr: addr, Err: err}}, nil
	}

	lookupCtx, cancel := context.WithTimeout(ctx, c.cfg.Timeout)
	defer cancel()

	targets, err := c.dialer.Targets(lookupCtx, addr)
	probes := make([]Probe, len(targets))
	for i, t := range targets {
		p := &probes[i]
		list := unary(c.cfg.Timeout, func(ctx context.Context, conn grpc.ClientConnInterface) error {
			none := &coordpb.ListJobs{Names: []string{"-"}} // No job can have this name.
			_, err := coordpb.NewJobsClient(conn).List(ctx, none, grpc.Peer(&p.Peer))
			return err
		})

		p.Addr = t.String()
		err := c.send(ctx, c.routeTo(t), list)
		p.Err = errors.Unwrap(err)
		if creds, ok := c.cfg.Credentials.(interface{ Refusal(addr string) error }); ok && p.Err != nil {
			p.Err = cmp.Or(creds.Refusal(t.Name), p.Err)
		}
	}

	return probes, err
}

// Resume queues a failed or canceled job again, or extends a finished one. The job continues from
// its committed state, and keeps its name but not its ID.
func (c *Client) Resume(ctx context.Context, req *coordpb.ResumeJob) (*coordpb.Job, error) {
	return coordpb.NewJobsClient(c).Resume(ctx, req)
}
