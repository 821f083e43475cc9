package auth

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/certs"
)

// Role is what the holder of a certificate may do.
type Role string

// The roles. A certificate has any number of them.
const (
	Replica Role = "replica" // take part in the coordinator: raft, and what replicas ask each other
	Worker  Role = "worker"  // compute: join jobs, and the ring
	User    Role = "user"    // submit, list and cancel jobs, get their prompts, and list the replicas
	Admin   Role = "admin"   // add and remove replicas, and whatever a user may
)

// AllRoles are all roles.
var AllRoles = []Role{Replica, Worker, User, Admin}

// CheckRole checks that v is a role.
func CheckRole(v string) error {
	if !slices.Contains(AllRoles, Role(v)) {
		return fmt.Errorf("want one of %s", JoinRoles(AllRoles))
	}
	return nil
}

// JoinRoles lists roles for a person.
func JoinRoles(list []Role) string {
	names := make([]string, len(list))
	for i, r := range list {
		names[i] = string(r)
	}
	return strings.Join(names, ", ")
}

// RolesOf returns the roles that a certificate names; nil if it names none.
func RolesOf(c *x509.Certificate) (list []Role) {
	for _, u := range c.URIs {
		if u.Scheme == certs.RoleScheme {
			list = append(list, Role(u.Opaque))
		}
	}
	return list
}

// Policy is what certificates may do that name no role, such as those of another CA program.
type Policy struct{ Roleless []Role }

// DefaultPolicy lets certificates without a role do everything but what a replica or an admin does.
var DefaultPolicy = Policy{Roleless: []Role{Worker, User}}

// Check returns an error unless the certificate has one of the wanted roles.
func (p Policy) Check(c *x509.Certificate, wanted ...Role) error {
	has := RolesOf(c)
	found := "has the roles " + JoinRoles(has)
	if len(has) == 0 {
		has, found = p.Roleless, "names no role"
	}
	if slices.ContainsFunc(wanted, func(r Role) bool {
		return slices.Contains(has, r) || r == User && slices.Contains(has, Admin)
	}) {
		return nil
	}
	return fmt.Errorf("certificate %q %s, want %s: dpt certs --role makes one that does",
		c.Subject.CommonName, found, JoinRoles(wanted))
}
