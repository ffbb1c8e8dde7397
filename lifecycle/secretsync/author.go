package secretsync

import (
	"context"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A sync has no permissions of its own. Each value is authorized as a read by its author; see
// docs/internals/design/secrets.md#sync-permissions.

// adoptCaller makes the caller of a request the author.
func (s *Store) adoptCaller(ctx context.Context, call *engine.Call, y Sync) error {
	caller, called := access.CallerOf(ctx), access.CalledBy(ctx)
	if caller.Record == "" || caller.Token.GetUses() > 0 {
		return fault.New(fault.Precondition, "a sync reads with its author's permissions, so it needs a client certificate or a service token without a use limit")
	}
	y.Author, y.Credential, y.Bond, y.From = cutoff.AuthorOf(ctx, call), caller.Record, called.Bond, called.From
	if y.Login = nil; caller.Entity != nil && caller.Token.GetLogin() != nil && len(caller.Parents) == 0 {
		y.Login = caller.Token
	}
	return cutoff.AdmitDelegation(caller)
}

// authors returns the callers who must all be allowed a request, or none if the author is gone.
func (s *Store) authors(v *state.View, now time.Time, y Sync) (all []*access.Caller, err error) {
	root, _ := v.In("")
	home, open := v.In(y.Author.Namespace)
	if !open || y.Bond != "" && !access.Lives(root.Index(y.Bond), now) {
		return nil, nil
	}
	caller, err := s.Tokens.Caller(home, s.renewed(home, now, y.Credential, y.Author.Serial))
	switch {
	case err != nil:
		return nil, err
	case caller != nil && caller.Stands(home, now):
		all = []*access.Caller{caller}
	case y.Login != nil:
		all, err = s.afterLogin(home, y)
	}
	if slices.ContainsFunc(all, func(c *access.Caller) bool { return c.Ended || c.IsDisabled() }) {
		return nil, err
	}
	return all, err
}

// afterLogin returns the author after the token has expired. The token's policies can then only
// deny, and the entity's own must allow.
func (s *Store) afterLogin(home *state.View, y Sync) ([]*access.Caller, error) {
	tx := home.Begin(false)
	then, err := s.Tokens.CallerBy(tx, y.Login, "", y.Author.Origin)
	if err != nil || then.Entity == nil {
		return nil, err
	}
	then.ID = y.Author.Id
	now, err := s.Tokens.CallerBy(tx, &peerv1.TokenRecord{EntityId: y.Login.EntityId}, "", "")
	return []*access.Caller{then, now}, err
}

// renewed returns the valid renewal of a certificate that is no longer valid, and otherwise the
// record itself.
func (s *Store) renewed(v *state.View, now time.Time, record, firstSerial string) string {
	if !access.IsCertificate(record) || access.Lives(v.Index(record), now) {
		return record
	}
	if known, ok := s.renewals.Get(v.Key(record), struct{}{}); ok && access.Lives(v.Index(known), now) {
		return known
	}
	for path, x := range v.Scan(access.CertificatesPrefix, "") {
		if access.FirstSerial(path, x) == firstSerial && access.Lives(x, now) {
			s.renewals.Put(v.Key(record), struct{}{}, path)
			return path
		}
	}
	return record
}

// Why a secret is withheld. Each completes "... not synced, because".
const (
	whyApproval   = "reading requires approval"
	whyOrder      = "a break-glass order blocks reading"
	whyPermission = "the author of the sync lacks the permission to read"
)

// withheld says why the sync may not send a secret, or is empty.
func (c *scope) withheld(name string) (why string, err error) {
	if guard.ReadNeedsApproval(c.tx.View, c.mount, name) {
		return whyApproval, nil
	}
	r := c.store.Mounts.Request(c.tx.View, c.From, c.mountPath+"/"+strings.TrimSuffix(c.mount.Engine.Revealing().Pattern, "*")+name, policy.Read, c.now)
	for _, author := range c.authors {
		q, err := c.store.Mounts.Question(author.ACL, r, func() ([]string, error) { return r.Target.Environments(c.call(name), nil) }) // guards the label
		if err != nil {
			return "", err
		}
		if r.Target.Route == nil || !author.ACL.Decide(&q.Question).Allowed {
			return whyPermission, nil
		}
	}
	// Approvers are exempt from orders, but the readers of their copies are not.
	for _, caller := range []*access.Caller{c.authors[0], nil} {
		if _, denied := c.store.Guard.Decide(cutoff.Call{View: c.tx.View, Now: c.now, Caller: caller, Verb: engine.Read, Target: r.Target}); denied != nil {
			return whyOrder, nil
		}
	}
	return "", nil
}

// expiryWarning says when the sync will lose the policies of its author's token.
func (c *scope) expiryWarning() string {
	home, _ := c.tx.View.In(c.Author.Namespace)
	x := home.Index(c.Credential)
	if x == nil || x.Expires <= c.now.Unix() || access.IsCertificate(c.Credential) {
		return ""
	}
	when := "The author's token expires at " + time.Unix(x.Expires, 0).UTC().Format(time.RFC3339) + " unless it is renewed. "
	if c.Login != nil {
		return when + "The sync then continues only with the policies of the author's entity and groups."
	}
	return when + "The sync then stops."
}
