package allreduce

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// The delay between attempts to reach a peer doubles from retryFirst up to retryMax.
const (
	retryFirst = 5 * time.Millisecond
	retryMax   = 250 * time.Millisecond
)

// Join joins a job's ring for a generation at the given rank. It returns once the streams to and
// from all peers are established. It waits for a reachable peer to join until ctx is done, and
// retries an unreachable peer for a few seconds.
//
// All members must pass the same list and algorithm. Joining closes the job's previous ring on this
// node. Generations must increase, even after a failed attempt. A ring with one member does not use
// the network.
func (n *Node) Join(
	ctx context.Context, job string, generation Generation, rank Rank, members []Member, algorithm Algorithm,
) (*Ring, error) {
	r, err := n.join(ctx, job, generation, rank, members, algorithm)
	if err != nil {
		return nil, fmt.Errorf("join ring of job %q, generation %d, as rank %d of %d: %w",
			job, generation, rank, len(members), err)
	}
	return r, nil
}

func (n *Node) join(
	ctx context.Context, job string, generation Generation, rank Rank, members []Member, algorithm Algorithm,
) (*Ring, error) {
	if err := checkMembers(job, rank, members); err != nil {
		return nil, err
	}
	short, limit, err := algorithm.shortSchedule(rank, len(members), n.config)
	if err != nil {
		return nil, err
	}
	r := &Ring{
		node:       n,
		job:        job,
		tag:        jobTag(job),
		generation: generation,
		rank:       rank,
		members:    slices.Clone(members),
		ringPlan:   ringSchedule(rank, len(members), 1),
		shortPlan:  short,
		shortLimit: min(limit, n.config.maxShort),
		finished:   make(chan struct{}),
		joinOver:   make(chan struct{}),
		done:       make(chan struct{}, 1),
	}
	r.inLinks, r.outLinks = peerLinks(r.ringPlan, r.shortPlan)
	r.life, r.end = context.WithCancelCause(context.Background())
	if err := n.register(r); err != nil {
		r.end(err)
		return nil, err
	}
	go r.run()
	defer close(r.joinOver)
	if len(members) == 1 {
		return r, nil
	}
	if err := r.connectPeers(ctx); err != nil {
		r.fail(err)
		return nil, r.firstError(err)
	}
	return r, nil
}

// checkMembers checks the arguments of Join.
func checkMembers(job string, rank Rank, members []Member) error {
	if job == "" || len(job) > maxJob {
		return fmt.Errorf("job id of %d bytes, want 1 to %d", len(job), maxJob)
	}
	if len(members) > maxMembers {
		return fmt.Errorf("%d members, want at most %d", len(members), maxMembers)
	}
	if rank < 0 || int(rank) >= len(members) {
		return fmt.Errorf("rank %d, want one of the %d members", rank, len(members))
	}
	seen := make(map[string]Rank, len(members))
	for i, m := range members {
		if other, ok := seen[m.ID]; ok || m.ID == "" {
			return fmt.Errorf("member %d has the id %q of member %d, want unique, non-empty ids",
				i, m.ID, other)
		}
		seen[m.ID] = Rank(i)
	}
	return nil
}

// connectPeers opens all outgoing streams concurrently and waits for the incoming ones.
func (r *Ring) connectPeers(ctx context.Context) error {
	// The first failure cancels the other attempts and is returned.
	connecting, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var wait sync.WaitGroup
	var first error
	var once sync.Once
	for _, o := range r.outLinks {
		wait.Go(func() {
			if err := r.connect(connecting, o); err != nil {
				once.Do(func() { first = err; stop(err) })
			}
		})
	}
	wait.Wait()
	// Accepted streams must be watched even after a failure, because run waits for them.
	for _, o := range r.outLinks {
		if o.stream != nil {
			go r.watch(o)
		}
	}
	if first != nil {
		return first
	}
	for _, i := range r.inLinks {
		select {
		case <-i.attached:
		case <-r.life.Done():
			return context.Cause(r.life)
		case <-ctx.Done():
			return r.peerError(i.rank, Joining, fmt.Errorf("the peer has not connected: %w", context.Cause(ctx)))
		}
	}
	return nil
}

// firstError returns why the ring ended, or err if it has not.
func (r *Ring) firstError(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return r.err
	}
	return err
}

// connect opens the stream to a peer, retrying while it is unavailable.
func (r *Ring) connect(ctx context.Context, o *outLink) error {
	conn, err := r.node.client(r.members[o.rank])
	if err != nil {
		return r.peerError(o.rank, Joining, err)
	}
	o.conn = conn
	// The stream outlives the call, so it does not inherit ctx.
	outCtx := metadata.AppendToOutgoingContext(context.Background(), helloKey, string(hello{
		generation: r.generation,
		from:       r.rank,
		size:       len(r.members),
		members:    membershipDigest(r.members),
		job:        r.job,
	}.append(nil)))
	reached := time.Now() // This is the last time the peer was reachable.
	for delay := retryFirst; ; delay = min(2*delay, retryMax) {
		err := r.open(ctx, outCtx, o)
		if err == nil {
			return nil
		}
		peer := r.peerError(o.rank, Joining, plainError(err))
		switch status.Code(err) {
		case codes.Unavailable, codes.ResourceExhausted:
			if refused := r.refusal(o); refused != nil {
				peer.Err = refused
				return peer
			}
			if o.conn.GetState() == connectivity.Ready {
				reached = time.Now()
			} else if time.Since(reached) >= r.node.config.reachTimeout {
				peer.Err = fmt.Errorf("not reached within %v: %w", r.node.config.reachTimeout, peer.Err)
				return peer
			}
			r.node.log.Debug("all-reduce peer is not ready; retrying",
				"job", r.job, "generation", r.generation, "in", delay, "reason", peer)
		case codes.Aborted:
			peer.Err, peer.Aborted = abortOf(err), true
			return peer
		default:
			if ctx.Err() == nil {
				return peer
			}
			peer.Err = errors.New("the peer has not accepted the stream")
		}
		select {
		case <-time.After(delay):
		case <-r.life.Done():
			return peer
		case <-ctx.Done():
			peer.Err = fmt.Errorf("%w: %w", peer.Err, context.Cause(ctx))
			return peer
		}
	}
}

// refusal returns the permanent error of the latest connection to a peer, or nil.
func (r *Ring) refusal(o *outLink) error {
	if r.node.config.Refusal == nil {
		return nil
	}
	return r.node.config.Refusal(r.members[o.rank].Addr)
}

// open makes one attempt to open the stream and complete the handshake.
func (r *Ring) open(ctx, outCtx context.Context, o *outLink) error {
	streamCtx, cancel := context.WithCancel(outCtx)
	stopWaiting := context.AfterFunc(ctx, cancel)
	stopLiving := context.AfterFunc(r.life, cancel)
	stream, err := o.conn.NewStream(streamCtx, &streamDesc, fullMethod)
	if err == nil {
		var md metadata.MD
		if md, err = stream.Header(); err == nil && len(md.Get(acceptKey)) == 0 {
			// The peer rejected the stream. RecvMsg returns the status.
			if err = stream.RecvMsg(new(inbound)); err == nil {
				err = status.Error(codes.Internal, "the peer sent an unexpected message")
			}
		}
	}
	waiting, living := stopWaiting(), stopLiving()
	if err == nil && waiting && living {
		r.mu.Lock()
		o.stream, o.cancel = stream, cancel
		r.mu.Unlock()
		return nil
	}
	cancel()
	if err == nil {
		err = status.Error(codes.Canceled, "the handshake was canceled")
	}
	return err
}
