package sim

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/ids"
)

// This file has the administrator's procedures that change the machines or their commands.

// operations holds what the administrator knows. It is guarded by world.mu.
type operations struct {
	roster      []string                 // The hosts that should run a replica, oldest first.
	leaving     string                   // A host that is being removed, if any.
	listed      map[string][]string      // The hosts in each replica's --peers, unless it joins.
	moves       map[string]int           // How often each host's raft address has changed.
	images      map[string][]*disk       // The states of each host's disks before they had a log.
	clockErrors map[string]time.Duration // See WrongClock.
	written     map[string]ids.Step      // The last step in each host's outputs.

	// justRecovered is a recovered replica that is started with its usual command. The others wait until that
	// has worked, or has been refused. printed is what its recovery has printed.
	justRecovered string
	printed       []coordinator.Peer
}

func newOperations(plan Plan) operations {
	o := operations{
		roster:      plan.coordinators(),
		listed:      map[string][]string{},
		moves:       map[string]int{},
		images:      map[string][]*disk{},
		clockErrors: map[string]time.Duration{},
		written:     map[string]ids.Step{},
	}
	if plan.StartsAlone {
		o.roster = o.roster[:1]
	}
	if len(o.roster) > 1 {
		o.listAll()
	}
	return o
}

// listAll gives every replica the complete --peers.
func (o *operations) listAll() {
	for _, host := range o.roster {
		o.listed[host] = slices.Clone(o.roster)
	}
}

func (w *world) raftPortLocked(host string) int { return raftPort + 100*w.moves[host] }

func (w *world) peerLocked(host string) coordinator.Peer {
	return coordinator.Peer{ID: host, Addr: addressOf(host, w.raftPortLocked(host)).String()}
}

// peersOfLocked returns the --peers of a host, or nil for a single coordinator.
func (w *world) peersOfLocked(host string) (peers []coordinator.Peer) {
	if w.joins[host] {
		return []coordinator.Peer{w.peerLocked(host)}
	}
	for _, other := range w.listed[host] {
		peers = append(peers, w.peerLocked(other))
	}
	return peers
}

// resolveLocked returns the host that the target of a fault stands for now.
func (w *world) resolveLocked(target string) string {
	leader := cmp.Or(w.leader, w.roster[0])
	if text, ok := strings.CutPrefix(target, memberPrefix); ok {
		age, _ := strconv.Atoi(text)
		return w.roster[len(w.roster)-1-age%len(w.roster)]
	}

	switch target {
	case Leader:
		return leader
	case Follower:
		others := slices.DeleteFunc(slices.Clone(w.roster), func(host string) bool { return host == leader })
		running := slices.IndexFunc(others, w.runsLocked)
		return append(others, leader)[max(running, 0)]
	}
	return target
}

func (w *world) runsLocked(host string) bool { return w.current[host] != nil && !w.current[host].dead }

// majorityRunsLocked reports whether enough voters run with their logs. A change of the members may be
// lost until a majority has it, so the earlier voters count until then.
func (w *world) majorityRunsLocked() bool {
	most := func(c configuration, condition func(host string) bool) bool {
		return 2*len(slices.DeleteFunc(slices.Clone(c.voters), condition)) < len(c.voters)
	}
	votes := func(host string) bool { return w.runsLocked(host) && w.disk(host).hasLog() }

	latest := w.raft.latest
	stored := most(latest, func(host string) bool { return w.disk(host).hasEntry(latest.index, latest.term) })
	return most(latest, votes) && (stored || most(w.raft.before, votes))
}

// keepImage copies the disk of a replica that has no log yet.
func (p *process) keepImage() {
	w := p.world
	w.mu.Lock()
	defer w.mu.Unlock()
	if d := p.mount.disk; !d.hasLog() {
		w.images[p.name] = append(w.images[p.name], d.mount(nil).view)
	}
}

// reimage gives the successor of a replica's process one of the host's images.
func (w *world) reimage(p *process, choice int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.eraseDiskLocked(p)
	if images := w.images[p.name]; len(images) > 0 {
		w.disks[p.name] = images[choice%len(images)].mount(nil).view
	}
}

// readdress replaces a replica's machine with one at another address. The others restart to learn it.
func (w *world) readdress(p *process) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.eraseDiskLocked(p)
	w.moves[p.name]++
	w.listAll()
	clear(w.joins)
	for i, host := range w.roster {
		if host != p.name {
			restart := Fault{Kind: Stop, Host: host, For: 200 * time.Millisecond}
			w.schedule(w.now()+time.Duration(i)*time.Second, func() { w.inject(restart) })
		}
	}
}

// replicate restarts a single coordinator with two peers.
func (w *world) replicate() {
	w.mu.Lock()
	w.roster = w.plan.coordinators()
	w.listAll()
	w.mu.Unlock()

	w.inject(Fault{Kind: Stop, Host: w.roster[0], For: time.Second})
	for _, host := range w.roster[1:] {
		w.start(host)
	}
}

// grow starts a replica on a free machine, if there is one, and adds it.
func (w *world) grow() {
	w.mu.Lock()
	free := slices.DeleteFunc(w.plan.machines(), func(host string) bool {
		return w.current[host] != nil && !w.current[host].retired || slices.Contains(w.roster, host)
	})
	if len(free) == 0 || w.justRecovered != "" || w.leaving != "" {
		w.mu.Unlock()
		return
	}

	host := free[len(free)-1]
	w.roster = append(w.roster, host)
	w.joins[host] = true
	w.mu.Unlock()

	w.start(host)
	w.administer(func() { w.addReplica(host) })
}

// shrink removes a replica once all are voters, unless only two are left. Its process keeps running.
func (w *world) shrink(host string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	allVote := len(w.raft.latest.voters) == len(w.roster) && len(w.raft.faulty) == 0
	if !allVote || len(w.roster) < 3 || !slices.Contains(w.roster, host) || w.procedures.Load() > 0 {
		return
	}

	w.roster = slices.DeleteFunc(w.roster, func(other string) bool { return other == host })
	w.leaving = host
	w.administer(func() {
		w.removeReplica(host)
		w.mu.Lock()
		defer w.mu.Unlock()
		w.leaving = ""
	})
}

// chooseCommandsLocked decides how the replicas start after a recovery, which has printed the given peers.
// A survivor that had joined later first tries its usual command.
func (w *world) chooseCommandsLocked(survivor string, printed []coordinator.Peer) {
	if !w.plan.Repairs {
		clear(w.joins)
		return
	}

	for host, p := range w.current {
		p.retired = p.retired || !p.isWorker() && !slices.Contains(w.roster, host)
	}
	w.printed = printed
	w.justRecovered = survivor
	if !w.joins[survivor] {
		w.usePrintedPeersLocked()
	}
}

// usePrintedPeersLocked gives all replicas the --peers that a recovery has printed.
func (w *world) usePrintedPeersLocked() {
	w.roster = []string{w.justRecovered}
	for _, p := range w.printed {
		if p.ID != w.justRecovered {
			w.roster = append(w.roster, p.ID)
		}
	}
	for host, p := range w.current {
		p.retired = !p.isWorker() && !slices.Contains(w.roster, host)
	}
	for _, host := range w.roster {
		w.schedule(w.now()+2*time.Second, func() { w.restart(host) })
	}

	w.justRecovered = ""
	w.listAll()
	clear(w.joins)
}

// onOpened is called when a replica has accepted its state directory.
func (w *world) onOpened(p *process) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if p.name == w.justRecovered && !p.dead {
		w.justRecovered = ""
	}
}

var adviceToErase = regexp.MustCompile(`(delete|empty) its state directory`)

// checkAdviceLocked reports a violation if following a replica's message would destroy the only log.
func (w *world) checkAdviceLocked(p *process, text string) {
	hasLog := func(host string) bool { return host != p.name && w.disk(host).hasLog() }
	if adviceToErase.MatchString(text) && !slices.ContainsFunc(w.plan.machines(), hasLog) {
		w.violationLocked("%v has the only log, but says: %s", p, text)
	}
}
