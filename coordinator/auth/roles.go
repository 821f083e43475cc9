package auth

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/net/certs"
)

// Role is a set of permissions granted by a certificate.
type Role string

// A certificate may carry any number of these roles.
const (
	Replica Role = "replica" // Replica may join the raft group and call other replicas.
	Worker  Role = "worker"  // Worker may join the job and the all-reduce group.
	User    Role = "user"    // User may watch the job, download outputs and list replicas.
	Admin   Role = "admin"   // Admin implies User, and may manage replicas and join tokens.
)

// AllRoles lists every role.
var AllRoles = []Role{Replica, Worker, User, Admin}

// CheckRole returns an error unless v is the name of a role.
func CheckRole(v string) error {
	if !slices.Contains(AllRoles, Role(v)) {
		return fmt.Errorf("want one of %s", JoinRoles(AllRoles))
	}
	return nil
}

// JoinRoles formats roles as a comma-separated list.
func JoinRoles(list []Role) string {
	names := make([]string, len(list))
	for i, r := range list {
		names[i] = string(r)
	}
	return strings.Join(names, ", ")
}

// RolesOf returns the roles that a certificate carries.
func RolesOf(c *x509.Certificate) (list []Role) {
	for _, u := range c.URIs {
		if u.Scheme == certs.RoleScheme {
			list = append(list, Role(u.Opaque))
		}
	}
	return list
}

// Policy lists the roles granted to certificates that carry none, such as those of an external CA.
type Policy struct{ Roleless []Role }

// DefaultPolicy grants the worker and user roles.
var DefaultPolicy = Policy{Roleless: []Role{Worker, User}}

// Check returns an error unless the certificate has one of the wanted roles.
func (p Policy) Check(c *x509.Certificate, wanted ...Role) error {
	has := RolesOf(c)
	found := "has the roles " + JoinRoles(has)
	if len(has) == 0 {
		has = p.Roleless
		found = "has no role"
	}

	granted := func(r Role) bool {
		impliedByAdmin := r == User && slices.Contains(has, Admin)
		return slices.Contains(has, r) || impliedByAdmin
	}
	if slices.ContainsFunc(wanted, granted) {
		return nil
	}

	return fmt.Errorf("certificate %q %s, want %s; issue a certificate with that role",
		c.Subject.CommonName, found, JoinRoles(wanted))
}
