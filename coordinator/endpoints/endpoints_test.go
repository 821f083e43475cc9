package endpoints

import (
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/metadata"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestLearn(t *testing.T) {
	s := New([]string{"b:1"}, "")
	for _, step := range []struct {
		name, cluster string
		fromLeader    bool
		addrs, want   []string
	}{
		{"a follower", "x", false, []string{"b:1", "a:1"}, []string{"b:1", "a:1"}},
		{"a follower adds", "x", false, []string{"c:1", "no port"}, []string{"b:1", "a:1", "c:1"}},
		{"a leader replaces", "x", true, []string{"c:1", "d:1"}, []string{"b:1", "c:1", "d:1"}},
		{"another cluster replaces", "y", false, []string{"e:1"}, []string{"b:1", "e:1"}},
		{"no replication", "z", true, nil, []string{"b:1"}},
	} {
		list := &coordpb.Endpoints{Cluster: step.cluster, FromLeader: step.fromLeader, Addrs: step.addrs}
		s.LearnFromHeader(Header(list))
		s.LearnFromHeader(nil)
		assert.Equal(t, step.want, s.Addrs(), step.name)
	}
}

func TestCache(t *testing.T) {
	wanted := func(s *Set, addr string) string {
		md, _ := metadata.FromOutgoingContext(s.Context(t.Context(), addr))
		return WantedCluster(metadata.NewIncomingContext(t.Context(), md))
	}

	dir := t.TempDir()
	list := &coordpb.Endpoints{Cluster: "x", FromLeader: true, Addrs: []string{"a:1", "b:1"}}
	New([]string{"a:1"}, dir).Learn(list)
	assert.Equal(t, []string{"c:1"}, New([]string{"c:1"}, dir).Addrs(), "another coordinator")

	s := New([]string{"a:1"}, dir)
	assert.Equal(t, []string{"a:1", "b:1"}, s.Addrs())
	assert.Equal(t, "x", wanted(s, "b:1"), "a cached address")
	assert.Empty(t, wanted(s, "a:1"), "a configured address")

	s.Learn(&coordpb.Endpoints{Cluster: "x", Addrs: []string{"a:1"}})
	assert.Equal(t, "x", wanted(s, "b:1"), "an address that a follower does not know")

	s.Learn(list)
	assert.Empty(t, wanted(s, "b:1"), "a confirmed address")

	require.NoError(t, os.WriteFile(s.path, []byte("corrupt"), 0o600))
	assert.Equal(t, []string{"a:1"}, New([]string{"a:1"}, dir).Addrs(), "a corrupt file")
}
