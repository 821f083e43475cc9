// Package endpoints tracks the addresses of a coordinator's replicas, so that workers and clients
// need to be given only one.
//
// Every response has the replicas' advertised addresses in its header. They are only hints: TLS
// verifies a learned address like a configured one.
package endpoints

import (
	"context"
	"crypto/sha256"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/fsutil"
)

const (
	// listKey is the response header that holds a coordpb.Endpoints.
	listKey = "dpt-endpoints-bin"
	// clusterKey is the request header that names the cluster for which a call is meant.
	clusterKey = "dpt-cluster-bin"
	// maxLearned limits the number of learned addresses.
	maxLearned = 128
)

// Header returns the response header that carries a replica's list.
func Header(list *coordpb.Endpoints) metadata.MD {
	data, _ := proto.Marshal(list) // Invalid UTF-8 yields a list that the receiver ignores.
	return metadata.Pairs(listKey, string(data))
}

// WantedCluster returns the cluster for which an incoming call is meant, or "" if any will do.
func WantedCluster(ctx context.Context) string {
	return strings.Join(metadata.ValueFromIncomingContext(ctx, clusterKey), "")
}

// Set holds the configured and the learned addresses of one coordinator. It is safe for concurrent
// use.
type Set struct {
	configured []string
	path       string // path is the cache file, or empty.

	mu      sync.Mutex
	learned *coordpb.Endpoints
	// cached maps each address from the cache file to its cluster, until a replica advertises it.
	cached map[string]string
}

// New returns a set with the given HOST:PORT addresses. If cacheDir is not empty, learned addresses
// are stored there for later processes with the same configured ones. Failures of the cache are
// ignored.
func New(configured []string, cacheDir string) *Set {
	s := &Set{configured: slices.Clone(configured), learned: new(coordpb.Endpoints), cached: map[string]string{}}
	if cacheDir == "" {
		return s
	}

	sorted := slices.Sorted(slices.Values(configured))
	key := sha256.Sum256([]byte(strings.Join(sorted, ",")))
	s.path = filepath.Join(cacheDir, fmt.Sprintf("%x", key[:8]))

	list := new(coordpb.Endpoints)
	data, err := fsutil.ReadFile(s.path)
	if err == nil {
		err = proto.Unmarshal(data, list)
	}
	if err == nil && list.Cluster != "" {
		s.learned = &coordpb.Endpoints{Cluster: list.Cluster, Addrs: usable(list.Addrs)}
	}

	for _, addr := range s.learned.Addrs {
		s.cached[addr] = s.learned.Cluster
	}
	return s
}

// Configured reports whether addr was passed to [New].
func (s *Set) Configured(addr string) bool { return slices.Contains(s.configured, addr) }

// Addrs returns the configured addresses, followed by the other learned ones.
func (s *Set) Addrs() []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	others := slices.DeleteFunc(slices.Clone(s.learned.Addrs), s.Configured)
	return slices.Concat(s.configured, others)
}

// Context returns the context for a call to addr. A cached address may since belong to another
// cluster, so the context then makes other clusters reject the call as unavailable.
func (s *Set) Context(ctx context.Context, addr string) context.Context {
	s.mu.Lock()
	defer s.mu.Unlock()

	cluster, cached := s.cached[addr]
	if !cached || s.Configured(addr) {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, clusterKey, cluster)
}

// LearnFromHeader calls [Set.Learn] with the list in a response header, if there is one.
func (s *Set) LearnFromHeader(header metadata.MD) {
	values := header.Get(listKey)
	if len(values) != 1 {
		return
	}

	list := new(coordpb.Endpoints)
	if err := proto.Unmarshal([]byte(values[0]), list); err == nil {
		s.Learn(list)
	}
}

// Learn replaces the learned addresses with a leader's list, or adds those of a follower.
func (s *Set) Learn(list *coordpb.Endpoints) {
	s.mu.Lock()
	defer s.mu.Unlock()

	addrs := list.GetAddrs()
	for _, addr := range addrs {
		delete(s.cached, addr)
	}
	if !list.GetFromLeader() && list.GetCluster() == s.learned.Cluster {
		addrs = slices.Concat(addrs, s.learned.Addrs)
	}

	old := s.learned
	s.learned = &coordpb.Endpoints{Cluster: list.GetCluster(), Addrs: usable(addrs)}
	if s.path != "" && !proto.Equal(old, s.learned) {
		_ = s.save()
	}
}

// save writes the cache file, or removes it if nothing was learned. The caller holds mu.
func (s *Set) save() error {
	if len(s.learned.Addrs) == 0 {
		return os.Remove(s.path)
	}

	data, err := proto.Marshal(s.learned)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(s.path), 0o700); err != nil {
		return err
	}
	return fsutil.WriteFileAtomicMode(s.path, data, 0o600)
}

// usable returns the distinct well-formed addresses, sorted.
func usable(addrs []string) (list []string) {
	for _, addr := range addrs {
		_, _, err := net.SplitHostPort(addr)
		wellFormed := err == nil && len(addr) <= coordpb.MaxNameLength
		if wellFormed && len(list) < maxLearned && !slices.Contains(list, addr) {
			list = append(list, addr)
		}
	}
	slices.Sort(list)
	return list
}
