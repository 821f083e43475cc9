package worker

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/net/dial"
)

const (
	// tunnelTimeout bounds the time to accept a tunnel, and tunnelLinger the time to deliver the last
	// bytes of a closed one.
	tunnelTimeout, tunnelLinger = 10 * time.Second, time.Second
	// tunnelWindow is a tunnel's flow-control window in bytes.
	tunnelWindow = 1 << 20
	// maxAccepting limits the tunnels being accepted at once. Excess requests are ignored.
	maxAccepting = 256
)

// tunnels carries all-reduce connections to and from workers that accept none, such as those behind
// NAT, through the coordinator of one session. TLS runs between the workers, inside a tunnel.
//
// Each tunnel has a TCP connection of its own. A shared one would spend several round trips of
// every step in slow start.
type tunnels struct {
	worker  *worker
	replica dial.Target
	life    context.Context // All tunnels end with life.
	end     context.CancelFunc

	accepting chan struct{} // accepting is a semaphore.
	mu        sync.Mutex    // mu orders the start of a goroutine before or after close.
	running   sync.WaitGroup
}

func newTunnels(w *worker, replica dial.Target) *tunnels {
	t := &tunnels{worker: w, replica: replica, accepting: make(chan struct{}, maxAccepting)}
	t.life, t.end = context.WithCancel(context.Background())
	return t
}

// close ends all tunnels and waits for their goroutines.
func (t *tunnels) close() {
	t.mu.Lock()
	t.end()
	t.mu.Unlock()
	t.running.Wait()
}

// start runs f in the background, unless the tunnels are closed.
func (t *tunnels) start(f func()) (started bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	started = t.life.Err() == nil
	if started {
		t.running.Go(f)
	}
	return started
}

// relay implements allreduce.Config.Relay.
func (w *worker) relay(ctx context.Context, id string) (net.Conn, error) {
	t := w.tunnels.Load()
	if t == nil {
		return nil, errNoSession
	}
	return t.open(ctx, &coordpb.TunnelFrame{WorkerId: id, CallerId: w.ID})
}

var errNoSession = errors.New("not connected to a coordinator")

// accept opens this end of a tunnel that a peer has requested.
func (t *tunnels) accept(m *coordpb.TunnelRequest) {
	select {
	case t.accepting <- struct{}{}:
	default:
		return
	}
	t.start(func() {
		defer func() { <-t.accepting }()
		ctx, cancel := context.WithTimeout(t.life, tunnelTimeout)
		defer cancel()
		conn, err := t.open(ctx, &coordpb.TunnelFrame{Ticket: m.Ticket})
		if err != nil {
			t.worker.Logger.Debug("tunnel not accepted", "reason", err) // The peer reports the failure.
			return
		}
		t.worker.node.Serve(conn)
	})
}

// open returns a tunnel once both of its ends are connected. ctx bounds only that wait.
func (t *tunnels) open(ctx context.Context, first *coordpb.TunnelFrame) (net.Conn, error) {
	client, err := dial.Client(t.replica.Name, t.worker.targetDialer(t.replica),
		grpc.WithTransportCredentials(t.worker.Credentials.Coordinator),
		grpc.WithInitialWindowSize(tunnelWindow), grpc.WithInitialConnWindowSize(tunnelWindow))
	if err != nil {
		return nil, err
	}

	life, cancel := context.WithCancel(t.life)
	release := func() {
		cancel()
		client.Close()
	}
	stop := context.AfterFunc(ctx, cancel)

	stream, err := coordpb.NewCoordinatorClient(client).Tunnel(life)
	if err == nil {
		_ = stream.Send(first) // Recv returns the cause of a failure.
		_, err = stream.Recv()
	}
	if !stop() {
		err = status.Error(codes.Unavailable, context.Cause(ctx).Error())
	}

	near, far := net.Pipe()
	if err == nil {
		started := t.start(func() {
			defer release()
			carry(life, cancel, far, stream)
		})
		if !started {
			err = errNoSession
		}
	}
	if err != nil {
		release()
		return nil, err
	}

	return near, nil
}

// carry copies bytes in both directions until either side ends. ctx and cancel are the stream's.
func carry(ctx context.Context, cancel func(), conn net.Conn, stream coordpb.Coordinator_TunnelClient) {
	stopWatching := context.AfterFunc(ctx, func() { conn.Close() })
	defer stopWatching()
	received := make(chan struct{})
	go func() {
		defer close(received)
		defer conn.Close()
		for {
			frame, err := stream.Recv()
			if err != nil {
				return
			}
			_, _ = conn.Write(frame.Data) // After a local close, the stream is drained.
		}
	}()

	buffer := make([]byte, coordpb.MaxTunnelFrame)
	for {
		n, err := conn.Read(buffer)
		if err != nil {
			break
		}
		if err := stream.Send(&coordpb.TunnelFrame{Data: buffer[:n]}); err != nil {
			break
		}
	}

	_ = stream.CloseSend() // CloseSend always returns nil.
	linger := time.AfterFunc(tunnelLinger, cancel)
	defer linger.Stop()
	<-received
}
