package auth

import (
	"crypto/x509"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
)

func TestPolicyCheck(t *testing.T) {
	for _, test := range []struct {
		uris   string
		policy Policy
		want   []Role
	}{
		{"dpt:worker", DefaultPolicy, []Role{Worker}},
		{"dpt:user", DefaultPolicy, []Role{User}},
		{"dpt:admin", DefaultPolicy, []Role{User, Admin}},
		{"dpt:replica dpt:worker", DefaultPolicy, []Role{Replica, Worker}},
		{"", DefaultPolicy, []Role{Worker, User}},
		{"spiffe:admin", DefaultPolicy, []Role{Worker, User}},
		{"dpt:unknown", DefaultPolicy, nil},
		{"", Policy{}, nil},
		{"dpt:worker", Policy{Roleless: []Role{Admin}}, []Role{Worker}},
	} {
		cert := &x509.Certificate{}
		for uri := range strings.FieldsSeq(test.uris) {
			scheme, role, _ := strings.Cut(uri, ":")
			cert.URIs = append(cert.URIs, &url.URL{Scheme: scheme, Opaque: role})
		}
		got := slices.DeleteFunc(slices.Clone(AllRoles), func(r Role) bool { return test.policy.Check(cert, r) != nil })
		assert.Emptyf(t, cmp.Diff(test.want, got, cmpopts.EquateEmpty()),
			"URIs %q with policy %v", test.uris, test.policy)
		assert.Errorf(t, test.policy.Check(cert), "URIs %q: authorized for an RPC that allows no role", test.uris)
	}
}
