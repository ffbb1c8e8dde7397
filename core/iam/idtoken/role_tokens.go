package idtoken

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// IssuePath issues the tokens whose subject is a role, and RolesPrefix has the roles' records.
	// The readers of such a record are the callers who obtained tokens.
	IssuePath   = "identity/oidc/issue/"
	RolesPrefix = corePrefix + rolePrefix

	roleSubject    = "role:"
	sharedAudience = "Another role has the same audience (client_id). A verifier that ignores the subject, as MinIO does, accepts the tokens of both"
)

// Residual describes what remains when a caller loses access to a role.
func Residual(role string) string {
	return "identity tokens of " + roleSubject + role + ", and sessions obtained with them, which can outlast the tokens; revoke the sessions at each system that trusts the role"
}

// InUse reports whether a role of the namespace can have issued tokens, even a deleted one.
func InUse(v *state.View) bool {
	return v.Reaches(RolesPrefix, 1) || v.Index(corePrefix+configPath) != nil
}

// Trust is what a verifier must require of a role's tokens.
type Trust struct {
	Issuer, Subject, Audience string
	TTL                       time.Duration
	Warnings                  []string
}

// TrustOf fails if the role cannot be the subject of tokens.
func TrustOf(v *state.View, role string) (Trust, error) {
	r, c, err := contentsOf(v, role, time.Time{})
	t := Trust{Issuer: c.issuer, Subject: c.subject, Audience: c.audience, TTL: time.Duration(c.ttl) * time.Second}
	if err == nil && sharesAudience(v, role, r) {
		t.Warnings = []string{sharedAudience}
	}
	return t, err
}

func sharesAudience(v *state.View, role string, r *conclavev1.IdentityTokenRole) bool {
	tx := recordsOf(v)
	for record := range tx.Scan(rolePrefix, "") {
		if other, _, err := engine.Load(tx, record, new(conclavev1.IdentityTokenRole)); err == nil && record != rolePrefix+role && other.ClientId == r.ClientId {
			return true
		}
	}
	return false
}

func contentsOf(v *state.View, role string, now time.Time) (r *conclavev1.IdentityTokenRole, c contents, err error) {
	switch r, err = roles.Get(recordsOf(v), role); {
	case err != nil:
		return nil, c, err
	case v.Index(corePrefix+configPath) == nil: // the default issuer changes with the members
		return nil, c, errNoIssuer
	}
	c = contents{subject: roleSubject + role, audience: r.ClientId, ttl: r.Ttl}
	if c.issuer, err = entities.url(v); err != nil {
		return nil, c, err
	}
	c.other, err = render(r.Template, func(name string) (any, error) {
		if !strings.HasPrefix(name, "time.") {
			return nil, errTemplate
		}
		return valueOf(name, new(policy.Subject), now)
	})
	for name := range c.other {
		if strings.EqualFold(name, "act") {
			err = errTemplate
		}
	}
	return r, c, err
}

var errTemplate = fault.New(fault.Precondition, "the role cannot be the subject of tokens, because its template needs an entity or sets the claim act; create a role without such a template")

// actor is the claim act of RFC 8693.
type actor struct {
	Subject string `json:"sub"`
	Name    string `json:"name"`
	Entity  string `json:"entity_id,omitempty"`
	// Namespace and the other fields let introspection find the caller. Record is that of its token
	// or certificate. A caller without one has an Origin or Parents.
	Namespace string   `json:"namespace,omitempty"`
	Record    string   `json:"record,omitempty"`
	Origin    string   `json:"origin,omitempty"`
	Parents   []string `json:"parents,omitempty"`
}

func issueForRole(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.IdentityToken, error) {
	tx, caller := state.Whole(call.Tx), access.CallerOf(ctx)
	r, c, err := contentsOf(tx.View, call.Path, call.Now)
	if err != nil {
		return nil, err
	}
	h := cutoff.HolderOf(tx.Root(), caller)
	a := actor{Subject: h.Kind + ":" + h.ID, Name: h.Name, Entity: h.Entity, Namespace: h.Namespace, Record: caller.Record}
	if a.Record == "" {
		a.Origin, a.Parents = h.Origin, h.Parents
	}
	c.other["namespace"], c.other["act"] = cmp.Or(tx.View.Namespace(), "root"), a
	token, err := sign(call, keyPrefix+r.Key, c)
	return &conclavev1.IdentityToken{Token: token, ClientId: r.ClientId, Ttl: r.Ttl}, err
}

func (s *Store) checkActor(call *engine.Call, claims *verified) error {
	var a actor
	if json.Unmarshal(claims.Actor, &a) != nil {
		return inactive("the token names no caller")
	}
	tx, revoked := state.Whole(call.Tx), inactive("the caller's credential has expired or was revoked")
	home, open := tx.View.In(a.Namespace)
	if !open || !access.Stand(home, a.Parents, call.Now) {
		return revoked
	}
	if kind, id, _ := strings.Cut(a.Subject, ":"); a.Record == "" {
		return s.checkHolder(call, engine.Holder{Kind: kind, ID: id, Namespace: a.Namespace, Entity: a.Entity, Origin: a.Origin, Parents: a.Parents})
	}
	caller, err := s.Tokens.Caller(home, a.Record)
	if err != nil || caller == nil || !caller.Stands(home, call.Now) {
		return cmp.Or(err, revoked)
	}
	if allowed, err := s.Mounts.CouldRequest(tx.View, caller, IssuePath+strings.TrimPrefix(claims.Subject, roleSubject), call.Now); !allowed {
		return cmp.Or(err, inactive("the caller no longer has access to the role"))
	}
	return s.checkHolder(call, cutoff.HolderOf(tx.Root(), caller))
}
