package vaultsnapshot

import (
	"cmp"
	"crypto/sha1" //nolint:gosec // Vault names the cubbyholes of custom tokens with it
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

type token struct {
	ID, Accessor, Parent, Path, Role string
	Policies                         []string
	Meta                             map[string]string
	TTL, Period                      time.Duration
	Name                             string        `json:"display_name"`
	Uses                             int32         `json:"num_uses"`
	OldUses                          int32         `json:"NumUses"`
	Created                          int64         `json:"creation_time"`
	Limit                            time.Duration `json:"explicit_max_ttl"`
	OldLimit                         time.Duration `json:"ExplicitMaxTTL"`
	Entity                           string        `json:"entity_id"`
	CIDRs                            []string      `json:"bound_cidrs"`
	Cubbyhole                        string        `json:"cubbyhole_id"`
	InlinePolicy                     string        `json:"inline_policy"`
	NoIdentityPolicies               bool          `json:"no_identity_policies"`

	entry string
	lease *lease
	rule  Rule
	// revoked says that Vault is about to remove the token with its children and leases.
	revoked bool
}

type tokenStore struct {
	*Contents
	root       directory
	cubbyholes *Mount
	requested  bool
	all        []*token
	byID       map[string]*token
}

func readTokens(c *Contents, root directory, requested bool) *tokenStore {
	s := &tokenStore{Contents: c, root: root, requested: requested, cubbyholes: c.Mounts["cubbyhole"], byID: map[string]*token{}}
	for n := range root.sub("sys/token/id/").names() {
		t := &token{entry: root.paths[n]}
		root.read(t.entry, t)
		root.require(t.entry, t.ID != "")
		s.all, s.byID[t.ID] = append(s.all, t), t
	}
	return s
}

// resolveAll adds the tokens that are valid, and then their cubbyholes.
func (s *tokenStore) resolveAll() {
	for _, t := range s.all {
		s.resolve(t)
	}
	for _, t := range s.all {
		objects := s.cubbyholeOf(t)
		if objects.account(t.rule, "*"); t.rule != Imported || t.wraps() {
			continue
		}
		for _, path := range objects.names() {
			s.add(&conclavev1.ImportItem{
				Key:       "cubbyhole/" + t.Accessor + "/" + path,
				Cubbyhole: &conclavev1.ImportCubbyhole{Accessor: t.Accessor, Path: path, Object: objects.raw(path)},
			})
		}
	}
	s.cubbyholes.data.account(Obsolete, "*")
}

func (t *token) wraps() bool { return slices.Contains(t.Policies, "response-wrapping") }

func (s *tokenStore) cubbyholeOf(t *token) directory {
	if t.Cubbyhole == "" { // a custom token
		t.Cubbyhole = salted(s.cubbyholes.UUID, salted(string(s.root.raw("sys/token/salt")), t.ID))
	}
	return s.cubbyholes.data.sub(t.Cubbyhole + "/")
}

func salted(salt, id string) string {
	return fmt.Sprintf("%x", sha1.Sum([]byte(salt+id))) //nolint:gosec // see the import
}

// resolve finds the rule of a token, after that of its parent.
func (s *tokenStore) resolve(t *token) {
	if t.rule != "" {
		return
	}
	t.rule, t.revoked = Obsolete, true // for a cycle of parents
	parent := s.byID[t.Parent]
	if parent != nil {
		s.resolve(parent)
	}
	root := slices.Contains(t.Policies, "root")
	expired := t.lease == nil && !root || t.lease != nil && s.root.expired(t.lease.Expires)
	// The number of uses is negative while a revocation is pending.
	t.revoked = expired || t.Uses < 0 || parent != nil && parent.revoked
	switch m := s.MountOf(t.Path); {
	case t.revoked, t.Entity != "" && !s.entities[t.Entity]:
	case root:
		t.rule = RootToken
	case !s.requested:
		t.rule = NotRequested
	case t.wraps():
		t.rule = s.readWrapped(t)
	case m != nil && s.lostRole(t, m), parent != nil && parent.rule == Obsolete:
		s.TokensWithoutRole++
	case t.InlinePolicy != "" || t.NoIdentityPolicies || t.lease.Expires.IsZero() || m == nil || parent != nil && parent.rule == Unsupported:
		t.rule = Unsupported
		s.omit("auth/token", "tokens with an inline policy, or without an expiration time or auth method, are not imported: their clients must log in again")
	default:
		t.rule = Imported
		s.add(&conclavev1.ImportItem{Key: "auth/token/accessors/" + t.Accessor, Mount: m.Path, Token: t.convert(m, parent)})
	}
	if s.root.mark(t.rule, t.entry); t.lease != nil {
		s.root.mark(t.rule, "sys/expire/id/"+t.lease.id)
	}
}

func (t *token) convert(m *Mount, parent *token) *conclavev1.ImportToken {
	digest, auth := sha256.Sum256([]byte(t.ID)), t.lease.Auth
	// Vault stores "userpass-ann". Conclave adds the method when it shows the name.
	name := strings.TrimPrefix(strings.TrimPrefix(t.Name, strings.ReplaceAll(strings.TrimPrefix(m.Path, "auth/"), "/", "-")), "-")
	out := &conclavev1.ImportToken{
		Digest: digest[:], Accessor: t.Accessor, Role: t.roleIn(m), Path: t.Path, DisplayName: name, Policies: t.Policies, Metadata: t.Meta,
		EntityId: t.Entity, BoundCidrs: t.CIDRs, Uses: uint32(cmp.Or(t.Uses, max(t.OldUses, 0))), Renewable: auth.Renewable,
		Created: cmp.Or(t.Created, unix(t.lease.Issued)), Expires: unix(t.lease.Expires), TtlSeconds: seconds(t.TTL),
		PeriodSeconds: seconds(cmp.Or(auth.Period, t.Period)), ExplicitMaxTtlSeconds: seconds(cmp.Or(auth.Limit, t.Limit, t.OldLimit)),
	}
	for _, group := range auth.Groups {
		out.Groups = append(out.Groups, group.Name)
	}
	slices.Sort(out.Groups)
	switch {
	case parent == nil:
	case parent.rule == Imported && !parent.wraps():
		out.ParentAccessor = parent.Accessor
	case parent.lease != nil && !parent.lease.Expires.IsZero(): // as an orphan, it must not outlive its parent
		end := parent.lease.Expires.Unix()
		limit := uint64(max(end-out.Created, 1))
		out.Expires, out.ExplicitMaxTtlSeconds = min(out.Expires, end), min(cmp.Or(out.ExplicitMaxTtlSeconds, limit), limit)
	}
	return out
}

// lostRole reports whether a token's role or user was deleted, which revokes a token in Conclave.
func (s *tokenStore) lostRole(t *token, m *Mount) bool {
	role := t.roleIn(m)
	var roles directory
	switch m.Type {
	case "token":
		roles = s.root.sub("sys/token/roles/")
	case "userpass":
		roles = m.data.sub("user/")
	case "cert":
		roles = m.data.sub("cert/")
	case "approle", "jwt", "oidc", "kubernetes", "aws":
		roles = m.data.sub("role/")
	default:
		return false
	}
	return role != "" && !roles.has(role) && !roles.has(strings.ToLower(role))
}

// roleIn returns the role or user that issued the token.
func (t *token) roleIn(m *Mount) string {
	switch m.Type {
	case "token":
		return t.Role
	case "userpass", "ldap":
		return strings.ToLower(t.Meta["username"])
	case "approle":
		return strings.ToLower(t.Meta["role_name"])
	case "cert":
		return t.Meta["cert_name"]
	}
	return cmp.Or(t.lease.Role, t.Meta["role"])
}
