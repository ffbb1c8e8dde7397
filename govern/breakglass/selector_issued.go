package breakglass

import (
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// This file resolves the terms about kinds, and about the certificates of secrets engines.

func isAuthPath(path string) bool { return strings.HasPrefix(folderOf(path), mount.Auth) }

func (r *resolver) kind(name string) error {
	if r.scope.Kind = name; !slices.Contains(r.Inventory.Kinds(), name) {
		return invalid("specify one of %s", strings.Join(r.Inventory.Kinds(), ", "))
	}
	return nil
}

// anyRole resolves the role of an auth method, or one that issues certificates.
func (r *resolver) anyRole(path string) error {
	m, inside := r.Mounts.Of(r.v, folderOf(path))
	if m == nil || issuanceOf(m) == nil {
		return r.role(path)
	}
	name, ok := strings.CutPrefix(inside, rolesPrefix)
	if ok && r.v.RevisionOf(m.Prefix+inside) == 0 {
		ok = r.hasIssuedBy(m, name) // the role was deleted, and its certificates are still valid
	}
	if r.scope.IssuingRole = m.Prefix + name; !ok {
		return invalid("there is no such role; specify its full path, such as pki/roles/web")
	}
	return nil
}

func (r *resolver) hasIssuedBy(m *mount.Mount, role string) bool {
	call := m.Call(r.v.Begin(false), r.Host.Node().Now())
	for c, err := range issuanceOf(m).Valid(call) {
		if err == nil && c.Role == role {
			return true
		}
	}
	roles, _, _ := issuanceOf(m).Unstored(call)
	return slices.Contains(roles, role)
}

func (r *resolver) issuer(path string) error {
	errNoIssuer := invalid("there is no such issuer; specify its full path, such as pki/issuer/default")
	m, inside := r.Mounts.Of(r.v, folderOf(path))
	ref, ok := strings.CutPrefix(inside, issuerPrefix)
	if m == nil || issuanceOf(m) == nil || !ok {
		return errNoIssuer
	}
	ids, err := m.Authority().IssuerIDs(m.Call(r.v.Begin(false), r.Host.Node().Now()), ref)
	if isRejection(err) {
		return errNoIssuer
	}
	for _, id := range ids {
		r.scope.Issuers = append(r.scope.Issuers, m.Prefix+id)
	}
	return err
}

// issuerByName turns pki/issuer/NAME into the path of the inventory, which has the ID.
func (r *resolver) issuerByName(m *mount.Mount, inside string) string {
	if ref, ok := strings.CutPrefix(inside, issuerPrefix); ok && issuanceOf(m) != nil {
		if ids, _ := m.Authority().IssuerIDs(m.Call(r.v.Begin(false), r.Host.Node().Now()), ref); len(ids) > 0 {
			return issuerPrefix + ids[0]
		}
	}
	return inside
}

var issuedSerialForm = lazyregexp.New(`^[0-9a-f]{1,40}$`)

func (r *resolver) serial(text string) error {
	if r.scope.Serial = cutoff.PlainSerial(text); !issuedSerialForm.MatchString(r.scope.Serial) {
		return invalid("specify a serial number as in 'conclave pki list' or the response that issued the certificate")
	}
	return nil
}

func (r *resolver) name(text string) error {
	if r.scope.Name = strings.ToLower(text); strings.Contains(strings.TrimPrefix(text, "*."), "*") || text == "*." {
		return invalid("specify a name, or all names in a domain as in *.example.com")
	}
	return nil
}
