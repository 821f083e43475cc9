package dial

import (
	"context"
	"errors"
	"net"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/grpc/status"
)

// NoLeader is part of the error of a replica that cannot redirect its caller to a leader.
const NoLeader = "knows of no leader"

// RemedyFor returns the advice for a process whose attempts to reach a coordinator have all failed.
func RemedyFor(attempts ...error) string {
	hasNoLeader := func(err error) bool { return strings.Contains(err.Error(), NoLeader) }
	switch {
	case slices.ContainsFunc(attempts, IsStalled):
		return StalledRemedy
	case slices.ContainsFunc(attempts, hasNoLeader):
		return "wait for the election, which needs a majority of the replicas"
	}
	return "start the coordinator, or correct its address; without --listen, it accepts only its own machine"
}

// ResolveError reports a failed host lookup. It is often transient, because a cluster's DNS records
// may be created after its processes start.
type ResolveError struct {
	Host string
	Err  error
}

func (e *ResolveError) Error() string {
	reason := e.Err.Error()
	if dns, ok := errors.AsType[*net.DNSError](e.Err); ok {
		// Avoid repeating the host name.
		reason = dns.Err
		if dns.Server != "" {
			reason += " (name server " + dns.Server + ")"
		}
	}
	return "cannot resolve " + e.Host + ": " + reason
}

func (e *ResolveError) Unwrap() error { return e.Err }

// ConnectError reports that no address of a HOST:PORT was reachable.
type ConnectError struct {
	Name     string
	Attempts []Attempt
}

// Attempt is the failure to connect to one address.
type Attempt struct {
	Addr string
	Err  error
}

func (e *ConnectError) Error() string {
	reasons := make([]string, len(e.Attempts))
	for i, a := range e.Attempts {
		reasons[i] = a.Addr + ": " + withoutAddr(a.Err)
	}
	return "cannot connect to " + e.Name + ": " + strings.Join(reasons, "; ")
}

func (e *ConnectError) Unwrap() []error {
	errs := make([]error, len(e.Attempts))
	for i, a := range e.Attempts {
		errs[i] = a.Err
	}
	return errs
}

// withoutAddr formats a dial error without its address.
func withoutAddr(err error) string {
	if op, ok := errors.AsType[*net.OpError](err); ok {
		if op.Timeout() {
			return "timed out"
		}
		return op.Err.Error()
	}
	return err.Error()
}

// Reason returns the message of a gRPC error without the status code and transport prefixes.
func Reason(err error) string {
	text := unwrapMessage(err)
	switch {
	case connectionLost.MatchString(text):
		return "the connection was closed"
	case timedOut.MatchString(text):
		return "no response in time"
	}
	return dialPrefix.ReplaceAllString(text, "")
}

// These patterns match the wording of gRPC and of packages context and net.
var (
	connectionLost = regexp.MustCompile(`^(context canceled$|EOF$|error reading (from server|server preface: ` +
		`(EOF|read tcp))|(read|write) tcp |closing transport|transport is closing|grpc: the client connection is)`)
	timedOut = regexp.MustCompile(`^(context deadline exceeded|keepalive ping failed|received context error|` +
		`context canceled while waiting)`)
	dialPrefix = regexp.MustCompile(`dial tcp \S+: (connect: )?`)
)

func unwrapMessage(err error) string {
	s, ok := status.FromError(err)
	if !ok {
		return err.Error()
	}

	message := s.Message()
	// gRPC quotes the error that it wraps: desc = "transport: Error while dialing: ..."
	at := strings.Index(message, grpcConnection)
	if at < 0 {
		return message
	}

	desc, err := strconv.QuotedPrefix(message[at+len(grpcConnection):])
	if err != nil {
		return message
	}

	desc, err = strconv.Unquote(desc)
	if err != nil {
		return message
	}

	for _, prefix := range []string{"transport: ", "Error while dialing: ", "authentication handshake failed: "} {
		desc = strings.TrimPrefix(desc, prefix)
	}

	if strings.Contains(desc, "http2: frame too large") {
		return "the server does not speak gRPC; check the port"
	}
	return desc
}

// IsUnreachable reports whether a gRPC call failed because its server could not be resolved, did
// not accept the connection or did not respond. gRPC reduces a transport's error to text, so the
// last two cases can only be recognized by the wording of gRPC and of package context.
func IsUnreachable(err error) bool {
	_, unresolved := errors.AsType[*ResolveError](err)
	return unresolved || strings.Contains(err.Error(), "Error while dialing") ||
		strings.Contains(err.Error(), context.DeadlineExceeded.Error())
}

// grpcConnection is the prefix of gRPC's connection errors.
const grpcConnection = "connection error: desc = "
