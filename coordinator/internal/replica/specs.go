package replica

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Replicas compare their jobs on raft's port. A leader can always reach a majority there, whereas a
// firewall may open the gRPC port only to workers.

// LoadedSpec is the job that another voter has loaded.
type LoadedSpec struct {
	ID   string
	Spec []byte // Spec is nil if the replica has not loaded a job, or if Err is set.
	Err  error
}

// PublishSpec sets what the other replicas get from [Node.LoadedSpecs]. nil means no job.
func (n *Node) PublishSpec(spec []byte) { n.loadedSpec.Store(&spec) }

// LoadedSpecs asks all other voters for their jobs.
func (n *Node) LoadedSpecs(ctx context.Context) []LoadedSpec {
	var others []raft.ServerID
	for _, s := range n.raft.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter && s.ID != n.id {
			others = append(others, s.ID)
		}
	}

	specs := make([]LoadedSpec, len(others))
	var requests sync.WaitGroup
	for i, id := range others {
		requests.Go(func() {
			spec, err := n.fetchSpec(ctx, id)
			specs[i] = LoadedSpec{ID: nameOf(id), Spec: spec, Err: err}
		})
	}
	requests.Wait()
	return specs
}

func (n *Node) fetchSpec(ctx context.Context, id raft.ServerID) ([]byte, error) {
	c, err := n.stream.connect(ctx, id, true)
	if err != nil {
		return nil, err
	}
	defer c.Close()

	size := c.response.SpecBytes
	if size == 0 {
		return nil, nil
	}
	if size < 0 || size > coordpb.MaxMessage {
		return nil, fmt.Errorf("spec of %d bytes, want at most %d", size, coordpb.MaxMessage)
	}

	if err := c.SetDeadline(specDeadline(size)); err != nil {
		return nil, err
	}
	defer context.AfterFunc(ctx, func() { _ = c.Close() })() // The read reports it.

	spec := make([]byte, size)
	if _, err := io.ReadFull(c, spec); err != nil {
		return nil, fmt.Errorf("read the job's spec: %w", err)
	}
	return spec, nil
}

// writeSpec is the other end of fetchSpec.
func writeSpec(c net.Conn, spec []byte) error {
	if err := c.SetDeadline(specDeadline(len(spec))); err != nil {
		return err
	}
	_, err := c.Write(spec)
	return err
}

// minSpecRate is in bytes per second. It allows for a slow link, because a spec grows with the job's labels.
const minSpecRate = 4 << 10

func specDeadline(size int) time.Time {
	return time.Now().Add(ExchangeTimeout + time.Duration(size)*time.Second/minSpecRate)
}
