package sim

import "time"

// mbit is one megabit per second, in bytes per second.
const mbit = 1e6 / 8

// packetSize is the most bytes that arrive at once over a limited link.
const packetSize = 1 << 10

// bandwidth limits all traffic of a host, in bytes per second. Zero means unlimited.
type bandwidth struct{ up, down float64 }

// limit sets the bandwidth of a host for the data that is written from now on.
func (n *network) limit(host string, b bandwidth) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.bandwidths[host] = b
}

// byteTimeLocked returns the seconds that p takes per byte written now. The busy connections of a
// host share its bandwidth equally.
func (p *pipe) byteTimeLocked(now time.Time) (seconds float64) {
	up := p.net.bandwidths[p.link.from].up
	down := p.net.bandwidths[p.link.to].down
	if up == 0 && down == 0 {
		return 0
	}

	senders, receivers := 1.0, 1.0
	for _, c := range p.net.conns {
		other := c.in
		if other == p || c.closed || !other.busyUntil.After(now) {
			continue
		}
		if other.link.from == p.link.from {
			senders++
		}
		if other.link.to == p.link.to && other.limitedByReceiver {
			receivers++
		}
	}

	if up > 0 {
		seconds = senders / up
	}
	p.limitedByReceiver = down > 0 && receivers/down > seconds
	if p.limitedByReceiver {
		seconds = receivers / down
	}
	return seconds
}

// enqueueLocked schedules the delivery of data, which it retains.
func (p *pipe) enqueueLocked(data []byte) {
	now := time.Now()
	byteTime := p.byteTimeLocked(now)
	if byteTime == 0 {
		p.chunks = append(p.chunks, chunk{at: p.arrival(now), data: data})
		return
	}

	if p.busyUntil.Before(now) {
		p.busyUntil = now
	}
	for len(data) > 0 {
		size := min(len(data), packetSize)
		p.busyUntil = p.busyUntil.Add(time.Duration(float64(size) * byteTime * float64(time.Second)))
		p.chunks = append(p.chunks, chunk{at: p.arrival(p.busyUntil), data: data[:size]})
		data = data[size:]
	}
}
