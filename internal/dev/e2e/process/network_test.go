package process

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/dptune/dpt/internal/testutil"
)

// network is a user-space router between network namespaces that can delay or drop packets. It
// needs no kernel queueing disciplines and leaves nothing behind when the test exits.
type network struct {
	hosts []*host

	mu    sync.Mutex
	links map[[2]*host]link
}

// host is one network namespace.
type host struct {
	net    *network
	ip     net.IP
	device *os.File             // device transfers one IP packet per call.
	run    chan<- func()        // run executes functions inside the namespace.
	out    map[*host]chan frame // out is keyed by destination.

	// downlink limits what the host receives, in bits per second, unless it is zero. It is busy until
	// downlinkFree. network.mu guards both.
	downlink     float64
	downlinkFree time.Time
}

// link configures loss and delay in one direction. The zero value forwards immediately.
type link struct {
	cut   bool
	delay time.Duration
	loss  float64 // loss is the probability of dropping a packet.
	// noInbound drops the first packet of every TCP connection, as a firewall or NAT does.
	noInbound bool
}

// frame is a packet in flight.
type frame struct {
	due  time.Time
	data []byte
}

const (
	// packetSize is the MTU.
	packetSize = 9000
	// maxInFlight is the queue length per link. Excess packets are dropped.
	maxInFlight = 4096
	// downlinkBuffer is the longest wait for a limited downlink. Later packets are dropped.
	downlinkBuffer = 100 * time.Millisecond
)

// newNetwork makes n hosts, 10.77.0.1 and up. It skips the test where that is not possible.
func newNetwork(t *testing.T, n int) *network {
	t.Helper()
	nw := &network{links: map[[2]*host]link{}}
	for i := range n {
		h := &host{net: nw, ip: []byte{10, 77, 0, byte(i + 1)}, out: map[*host]chan frame{}}
		var err error
		h.device, h.run, err = openHost(h.ip)
		if err != nil {
			nw.close()
			testutil.LacksRoot(t, "cannot create network namespaces: %v; run as root on Linux with /dev/net/tun", err)
		}
		nw.hosts = append(nw.hosts, h)
	}

	var working sync.WaitGroup
	for _, h := range nw.hosts {
		for _, to := range nw.hosts {
			lane := make(chan frame, maxInFlight)
			h.out[to] = lane
			working.Go(func() { carry(lane, to.device) })
		}
		working.Go(h.read)
	}

	t.Cleanup(func() { nw.close(); working.Wait() })
	return nw
}

func (n *network) close() {
	for _, h := range n.hosts {
		h.device.Close()
		close(h.run)
	}
}

// read routes the host's packets until its device is closed.
func (h *host) read() {
	defer func() {
		for _, lane := range h.out {
			close(lane)
		}
	}()

	packet := make([]byte, packetSize)
	for {
		n, err := h.device.Read(packet)
		if err != nil {
			return
		}
		if n < 20 || packet[0]>>4 != 4 {
			continue // Ignore non-IPv4 packets.
		}

		last := int(binary.BigEndian.Uint32(packet[16:20]) - binary.BigEndian.Uint32([]byte{10, 77, 0, 1}))
		if last < 0 || last >= len(h.net.hosts) {
			continue
		}

		to := h.net.hosts[last]
		h.net.mu.Lock()
		l := h.net.links[[2]*host{h, to}]
		received, fits := to.reserveDownlink(n)
		h.net.mu.Unlock()

		if !fits || l.cut || rand.Float64() < l.loss || l.noInbound && isSYN(packet[:n]) {
			continue
		}

		select {
		case h.out[to] <- frame{received.Add(l.delay), append([]byte(nil), packet[:n]...)}:
		default:
		}
	}
}

// reserveDownlink returns when a packet of the given size has passed the host's downlink, and
// whether it fits in the buffer. network.mu must be held.
func (h *host) reserveDownlink(bytes int) (received time.Time, fits bool) {
	now := time.Now()
	if h.downlink == 0 {
		return now, true
	}

	wait := max(0, h.downlinkFree.Sub(now))
	if wait > downlinkBuffer {
		return now, false
	}
	transfer := time.Duration(float64(8*bytes) / h.downlink * float64(time.Second))
	h.downlinkFree = now.Add(wait + transfer)
	return h.downlinkFree, true
}

// isSYN reports whether an IPv4 packet requests a TCP connection.
func isSYN(packet []byte) bool {
	const tcp, syn, ack = 6, 0x02, 0x10
	flags := 4*int(packet[0]&15) + 13
	return packet[9] == tcp && flags < len(packet) && packet[flags]&(syn|ack) == syn
}

// carry delivers packets in order after their delay.
func carry(lane <-chan frame, to *os.File) {
	for f := range lane {
		time.Sleep(time.Until(f.due))
		_, _ = to.Write(f.data)
	}
}

// start starts cmd on the host.
func (h *host) start(cmd *exec.Cmd) error {
	result := make(chan error)
	h.run <- func() { result <- cmd.Start() }
	return <-result
}

func (h *host) addr(port int) string { return fmt.Sprintf("%v:%d", h.ip, port) }

// set applies l to the host's inbound links, outbound links or both.
func (n *network) set(h *host, to, from bool, l link) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, other := range n.hosts {
		if other == h {
			continue
		}
		if to {
			n.links[[2]*host{other, h}] = l
		}
		if from {
			n.links[[2]*host{h, other}] = l
		}
	}
}
