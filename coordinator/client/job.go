package client

import (
	"cmp"
	"context"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// checkJob returns [ErrOtherJob] if a response describes another job than the client's.
func (c *Client) checkJob(response any) error {
	var id string
	switch r := response.(type) {
	case interface{ GetJob() *coordpb.Job }:
		id = ids.OriginalID(r.GetJob().GetId())
	case interface{ GetJobId() string }:
		id = ids.OriginalID(r.GetJobId())
	}
	if id == "" || c.cfg.AnyJob { // There is no ID before the job has started, or if the response is not about it.
		return nil
	}

	if c.jobID.Load() == nil && c.cfg.AcceptJob != nil && !c.cfg.AcceptJob(id) {
		return ErrOtherJob
	}
	c.jobID.CompareAndSwap(nil, &id)
	if id != *c.jobID.Load() {
		return ErrOtherJob
	}
	return nil
}

// Status returns the job with its settings and evaluations, and the leader's view of the workers.
func (c *Client) Status(ctx context.Context) (*coordpb.JobStatus, error) {
	return coordpb.NewJobServiceClient(c).Status(ctx, &coordpb.GetStatus{})
}

// Watch follows the job across leader changes and returns its final state, whether it finished or
// failed. If onUpdate is not nil, it is called as described for [Watcher.OnUpdate].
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
		err := w.Watch(ctx, coordpb.NewJobServiceClient(c))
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
		ask := c.unary(func(ctx context.Context, conn grpc.ClientConnInterface) error {
			_, err := coordpb.NewJobServiceClient(conn).Status(ctx, &coordpb.GetStatus{}, grpc.Peer(&p.Peer))
			return err
		})

		p.Addr = t.String()
		err := c.send(ctx, c.routeTo(t), ask)
		p.Err = errors.Unwrap(err)
		if creds, ok := c.cfg.Credentials.(interface{ Refusal(addr string) error }); ok && p.Err != nil {
			p.Err = cmp.Or(creds.Refusal(t.Name), p.Err)
		}
	}

	return probes, err
}
