package variables

import (
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// mayIssue is MayRead for a role.
func (q *Query) mayIssue(p reference.Place) error {
	capability := policy.Read
	if reference.IssuerOf(p.Kind).Verb == "write" {
		capability = policy.Update
	}
	err := q.Guard.MayRead(q.Caller, q.remote, q.Mounts.Request(q.Tx.View, q.from, p.APIPath(), capability, q.Now))
	if err != guard.ErrNoPermission {
		return err
	}
	owner, _, _ := strings.Cut(path.Base(p.Path), ".")
	if team, exists := teams.Find(q.Tx.View, owner); exists && !team.ShortLived {
		return fault.New(fault.Denied, "permission denied: members can use this role after an operator runs 'conclave team create %s --short-lived'", advice.Quote(owner))
	}
	return fault.New(fault.Denied, "permission denied: this role requires %s on %s, which a team gives only to developers and admins", capability, p)
}

// openRole issues nothing. The fields that programs would receive are empty.
func (q *Query) openRole(p reference.Place) (*Secret, error) {
	definition, err := q.Definition(p)
	if err != nil {
		return nil, err
	}
	fields := reference.IssuerOf(p.Kind).Fields
	switch role := definition.(type) {
	case *conclavev1.DatabaseRole:
		if err := q.checkConnection(p, role.DbName); err != nil {
			return nil, err
		}
		if fields = []string{"username", "password"}; role.CredentialType == "client_certificate" {
			fields = []string{"username", "client_certificate", "private_key"}
		}
		if role.ConnectionDetails {
			fields = append(fields, "host", "port", "database", "database_url")
		}
	case *conclavev1.AWSEngineRole:
		if len(role.RoleArns) > 1 {
			return nil, fault.New(fault.Precondition, "the role has several role_arns, and a variable cannot choose; ask an operator for a role with one")
		}
	case *conclavev1.IdentityTokenRole:
		if _, err := idtoken.TrustOf(q.Tx.View, path.Base(p.Path)); err != nil {
			return nil, err
		}
	}
	s := &Secret{Place: p, Content: reference.Content{Fields: map[string]string{}}}
	for _, name := range fields {
		s.Fields[name] = ""
	}
	return s, nil
}

// checkConnection fails if a database role cannot use its connection. It authorizes nothing.
func (q *Query) checkConnection(p reference.Place, name string) error {
	missing := fault.New(fault.Precondition, "the role's connection %q does not exist; ask an operator to create it, or to change db_name", name)
	out, err := q.settingsAt(p.Mount+"/config/"+name, "database", missing)
	connection, _ := out.(*conclavev1.DatabaseConfig)
	if err == nil && !slices.ContainsFunc(connection.GetAllowedRoles(), func(pattern string) bool { return engine.Glob(pattern, path.Base(p.Path)) }) {
		return fault.New(fault.Precondition, "the connection %q does not allow the role; ask an operator to add it to allowed_roles", name)
	}
	return err
}

// roleAt returns the role that a record defines.
func (s *Store) roleAt(v *state.View, record string) (reference.Place, bool) {
	id, name, _ := strings.Cut(record, "/")
	for _, issuer := range reference.Issuers {
		role, ok := strings.CutPrefix(name, issuer.Roles)
		if !ok {
			continue
		}
		p := reference.Place{Mount: "identity", Path: issuer.Route + role, Static: true, Kind: issuer.Kind}
		if id == "core" {
			return p, issuer.Kind == reference.Token
		}
		if m := s.Mounts.ByPrefix(v, id+"/"); m != nil && m.Secrets() && m.Engine.Type == issuer.Engine {
			p.Mount = s.Mounts.PathOf(v, m.Prefix)
			return p, true
		}
	}
	return reference.Place{}, false
}

// UsableRoles returns the paths at which the caller can issue credentials for a scope.
func (q *Query) UsableRoles(scope reference.Scope) (all []string, err error) {
	table, err := q.Mounts.Table(q.Tx.View)
	if err != nil {
		return nil, err
	}
	prefixes := []string{"core/" + reference.IssuerOf(reference.Token).Roles}
	for _, m := range table.ByPath {
		prefixes = append(prefixes, m.Prefix+"roles/")
	}
	for _, prefix := range prefixes {
		for record := range q.Tx.View.Scan(prefix+scope.Owner+"."+scope.Environment+".", "") {
			if p, ok := q.roleAt(q.Tx.View, record); ok && q.MayRead(p) == nil {
				all = append(all, p.String())
			}
		}
	}
	slices.Sort(all)
	return all, nil
}
