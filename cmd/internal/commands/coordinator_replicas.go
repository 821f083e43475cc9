package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/internal/clock"
	"github.com/dptune/dpt/internal/net/certs"
)

// peerEntry validates ID=HOST:PORT.
func peerEntry(v string) error {
	id, addr, ok := strings.Cut(v, "=")
	if !ok || id == "" {
		return errors.New("want ID=HOST:PORT")
	}
	return cli.HostPort(addr)
}

const (
	// These are the defaults for --peers-dns.
	defaultReplicas = 3
	raftPort        = "7071"
	// workerPort is the default port for workers and clients.
	workerPort = "7070"
)

// dnsName validates the domain of --peers-dns.
func dnsName(v string) error {
	if err := certs.CheckHost(v); err != nil || net.ParseIP(v) != nil || strings.Contains(v, "*") {
		return errors.New("want a DNS name such as dpt-coord, without a port")
	}
	return nil
}

// findPeers expands --peers-dns into a peer list and defaults the ID to the host name.
func (o *coordinatorOptions) findPeers(cmd *cli.Command, hostname func() (string, error)) error {
	switch {
	case o.peersDNS == "":
		return cmd.Refuse("without --peers-dns", "replicas")
	case len(o.peers) > 0:
		return cmd.Usagef("--peers and --peers-dns are mutually exclusive")
	}

	if o.id == "" {
		host, err := hostname()
		if err != nil {
			return fmt.Errorf("derive the replica ID: %w", err)
		}
		o.id, _, _ = strings.Cut(host, ".")
	}

	port := raftPort
	if o.raftListen == "" {
		// Listen on all interfaces, because this replica's name may not resolve yet.
		o.raftListen = net.JoinHostPort("", port)
	} else if _, p, err := net.SplitHostPort(o.raftListen); err == nil {
		port = p
	}

	hyphen := strings.LastIndexByte(o.id, '-')
	ordinal, err := strconv.Atoi(o.id[hyphen+1:])
	if hyphen < 1 || err != nil || ordinal < 0 {
		return cmd.Usagef("--id %s: want STEM-N with --peers-dns, as Kubernetes names pods", o.id)
	}

	for i := range o.replicas {
		id := o.id[:hyphen+1] + strconv.Itoa(i)
		o.peers = append(o.peers, id+"="+net.JoinHostPort(id+"."+o.peersDNS, port))
	}
	return nil
}

// replication sets cfg.Replication from the flags, unless there are no peers.
func (o *coordinatorOptions) replication(cmd *cli.Command, cfg *coordinator.Config) error {
	if len(o.peers) == 0 {
		return cmd.Refuse("without --peers", "id", "raft-listen", "join", "election-timeout")
	}

	if o.id == "" {
		return cmd.Usagef("--peers requires --id")
	}

	config := &coordinator.Replication{ID: o.id, Join: o.join, ElectionTimeout: o.election}
	own := ""
	seen := map[string]bool{}
	for _, v := range o.peers {
		id, addr, _ := strings.Cut(v, "=")
		if seen[id] || seen[addr] {
			return cmd.Usagef("--peers %s: %s repeats an ID or address",
				strings.Join(o.peers, ","), v)
		}

		seen[id] = true
		seen[addr] = true
		if id == o.id {
			own = addr
		}
		config.Peers = append(config.Peers, coordinator.Peer{ID: id, Addr: addr})
	}

	if own == "" {
		return cmd.Usagef("--id %s: want one of --peers %s", o.id, strings.Join(o.peers, ","))
	}

	if o.raftListen == "" {
		o.raftListen = own
	}
	cfg.Replication = config
	return nil
}

// bindRemotely adapts the listen addresses to peers on other machines. Debian maps a machine's own
// name to 127.0.1.1, where they cannot reach it, so such a name selects all interfaces.
func (o *coordinatorOptions) bindRemotely(cmd *cli.Command) {
	remote := slices.ContainsFunc(o.peers, func(v string) bool {
		_, addr, _ := strings.Cut(v, "=")
		return !cli.Loopback(addr) || o.join && isLoopbackName(addr) // With --join, a replica lists only itself.
	})
	if !remote {
		return
	}

	// A cloud machine cannot bind its public address, which the provider translates. Without TLS, all
	// interfaces are no default, because the user may trust only one of their networks.
	authenticated := o.credentials.Mode() != security.Insecure
	if authenticated && !cmd.Changed("listen") {
		o.listen = ":" + workerPort
	}
	if authenticated && !cmd.Changed("raft-listen") {
		_, port, _ := net.SplitHostPort(o.raftListen)
		o.raftListen = ":" + port
	}

	if isLoopbackName(o.listen) {
		o.advertise = cmp.Or(o.advertise, o.listen)
	}

	for _, addr := range []*string{&o.listen, &o.raftListen} {
		if isLoopbackName(*addr) {
			o.loopbackNames = append(o.loopbackNames, *addr)
			_, port, _ := net.SplitHostPort(*addr)
			*addr = ":" + port
		}
	}
}

// isLoopbackName reports whether the host of a HOST:PORT is a name other than localhost that
// resolves to loopback.
func isLoopbackName(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return net.ParseIP(host) == nil && !strings.Contains(host, "localhost") && cli.Loopback(addr)
}

// warnOfLoopbackNames reports the listen addresses whose names resolve to loopback.
func (o *coordinatorOptions) warnOfLoopbackNames(logger *slog.Logger) {
	if len(o.loopbackNames) > 0 {
		logger.Warn("this machine's name resolves to a loopback address, probably in /etc/hosts; listening on all "+
			"interfaces instead", "addresses", strings.Join(o.loopbackNames, ","))
	}
	if isLoopbackName(o.listen) {
		_, port, _ := net.SplitHostPort(o.listen)
		logger.Warn("--listen resolves to a loopback address, probably in /etc/hosts, so other machines cannot connect",
			"address", o.listen, "remedy", "pass --listen :"+port)
	}
}

const (
	// listenWait limits the wait for a DNS record, which Kubernetes may create after the pod
	// starts.
	listenWait    = 30 * time.Second
	listenRetry   = time.Second
	lookupTimeout = 8 * time.Second
)

// listenForReplicas listens on addr, retrying for up to listenWait while its host does not resolve.
func listenForReplicas(ctx context.Context, addr string, logger *slog.Logger) (net.Listener, error) {
	warned := false
	var wait clock.Wait
	wait.Begin(listenWait)
	defer wait.End()
	for {
		lookup, cancel := context.WithTimeout(ctx, lookupTimeout)
		l, err := new(net.ListenConfig).Listen(lookup, "tcp", addr)
		cancel()
		if errors.Is(err, syscall.EADDRNOTAVAIL) {
			_, port, _ := net.SplitHostPort(addr)
			return nil, fmt.Errorf("%w; if NAT maps that address to this machine, pass --raft-listen :%s", err, port)
		}
		if _, unresolved := errors.AsType[*net.DNSError](err); !unresolved || wait.Exceeded() {
			return l, err
		}

		if !warned {
			warned = true
			logger.Warn("raft address does not resolve yet; retrying",
				"address", addr, "for", listenWait, "reason", err)
		}

		if err := clock.Sleep(ctx, listenRetry); err != nil {
			return nil, err
		}
	}
}

// workerAddr returns the address to advertise. For a wildcard listener, the host comes from
// --peers.
func (o *coordinatorOptions) workerAddr(listening net.Addr) string {
	if o.advertise != "" {
		return o.advertise
	}

	tcp, ok := listening.(*net.TCPAddr)
	if !ok || !tcp.IP.IsUnspecified() {
		return listening.String()
	}

	for _, v := range o.peers {
		id, addr, _ := strings.Cut(v, "=")
		if host, _, err := net.SplitHostPort(addr); id == o.id && err == nil {
			return net.JoinHostPort(host, strconv.Itoa(tcp.Port))
		}
	}

	return listening.String()
}
