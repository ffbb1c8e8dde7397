package token

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/x509"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A renewal goes by the terms that the role or user of a token has now, as Vault's do. It fails if
// the policies there have changed, because only a new login gets exactly those.

func (s *Store) renewSelf(ctx context.Context, call *engine.Call, in *conclavev1.RenewTokenRequest) (*conclavev1.LoginResponse, error) {
	caller := access.CallerOf(ctx)
	if caller.Token == nil || caller.Record == "" {
		return nil, errNotStored
	}
	return s.extend(ctx, caller.Home(state.Whole(call.Tx)), call, caller.Record, access.CalledBy(ctx).Token, in.IncrementSeconds)
}

func (s *Store) renewToken(ctx context.Context, call *engine.Call, in *conclavev1.RenewTokenRequest) (*conclavev1.LoginResponse, error) {
	tx := state.Whole(call.Tx)
	path, _, err := s.Find(tx, in.Token, in.Accessor)
	if err != nil {
		return nil, err
	}
	return s.extend(ctx, tx, call, path, in.Token, in.IncrementSeconds)
}

// extend renews a token of the namespace of tx. It reads the record anew, because a use may have
// been taken from it.
func (s *Store) extend(ctx context.Context, tx *state.Tx, call *engine.Call, path, token string, increment uint64) (*conclavev1.LoginResponse, error) {
	record, err := readToken(tx, path)
	if err != nil {
		return nil, err
	}
	r, ok, err := tx.Get(path)
	id, failed := s.Caller(tx.View, path)
	if err != nil || failed != nil || !ok || id == nil || !id.Stands(tx.View, call.Now) {
		return nil, fault.Wrap(err, fault.NotFound, "%s", errNone)
	}
	if err := s.recheckCertificate(ctx, call, tx, id); err != nil {
		return nil, err
	}
	if !record.Renewable || r.Index.Expires == 0 {
		return nil, fault.New(fault.Precondition, "the token is not renewable")
	}
	if err := s.refresh(ctx, call, tx, id.Origin, record); err != nil {
		return nil, err
	}
	terms, most, err := s.termsNow(tx, id.Origin, record)
	if err != nil {
		return nil, err
	}
	record.PeriodSeconds, record.ExplicitMaxTtl = inSeconds(terms.Period), lowest(record.ExplicitMaxTtl, inSeconds(terms.ExplicitMaxTTL))
	asked, earlier := cmp.Or(record.PeriodSeconds, increment, inSeconds(terms.TTL)), proto.CloneOf(record)
	expires := lifetime(record, asked, most, call.Now)
	// The first release did not know the cluster's own limit. What a token has got, it keeps.
	if had := min(r.Index.Expires, lifetime(earlier, asked, terms.MaxTTL, call.Now)); had > expires {
		if expires = had; record.PeriodSeconds == 0 {
			record.Latest = max(record.Latest, had)
		}
	}
	if expires <= call.Now.Unix() {
		return nil, fault.New(fault.Precondition, "past the max TTL, cannot renew: the token is older than its role or auth method permits now; log in again")
	}
	record.Renewed = call.Now.Unix()
	x := IndexOf(&r.Index)
	if err := put(tx, path, record, expires, x.Parent, x.Origin); err != nil {
		return nil, err
	}
	out, err := s.describeLogin(tx, record, expires, call.Now)
	if err != nil {
		return nil, err
	}
	out.Token, out.Accessor, out.Orphan = token, AccessorOf(path), x.Parent == ""
	out.Policies, out.IdentityPolicies = id.Policies, id.IdentityPolicies()
	warnOfLimit(call, asked, out)
	return out, nil
}

var errChanged = fault.New(fault.Precondition, "policies have changed, not renewing: the token's role or user now has different policies; log in again")

// termsNow returns how long tokens live that come by an origin now, and how old they may become. It
// fails if they have other policies or networks than this one.
func (s *Store) termsNow(tx *state.Tx, origin string, r *peerv1.TokenRecord) (*engine.Login, time.Duration, error) {
	l := &engine.Login{TTL: duration(r.TtlSeconds), Period: duration(r.PeriodSeconds)}
	_, most, err := s.createdTTLs(tx.View)
	if err != nil {
		return nil, 0, err
	}
	if name, ok := strings.CutPrefix(origin, rolesPrefix); ok {
		return l, most, applyRoleNow(tx, name, r, l)
	}
	m, role, err := s.methodOf(tx.View, origin)
	if err != nil || m == nil {
		return l, most, err
	}
	if m.Engine.Auth.Terms != nil {
		if l, err = m.Engine.Auth.Terms(tx.Below(m.Prefix), role); err != nil {
			return nil, 0, err
		}
		if !samePolicies(access.Lower(l.Policies), r.Policies) {
			return nil, 0, errChanged
		}
	}
	l = tuned(l, m.Config)
	return l, permitted(l, m.Config), checkNetworks(r, l.CIDRs)
}

// applyRoleNow puts the times of a token role into the terms. A role without a list gives what the
// maker of a token has, so only what it forbids can have been taken away.
func applyRoleNow(tx *state.Tx, name string, r *peerv1.TokenRecord, l *engine.Login) error {
	role, err := Role(tx, name)
	if err != nil {
		return err
	}
	if r.Listed && !listing(role) || slices.ContainsFunc(r.Policies, func(name string) bool { return name != access.Default && !gives(role, name) }) {
		return errChanged
	}
	r.Listed = listing(role)
	l.Period, l.ExplicitMaxTTL = duration(role.TokenPeriod), duration(role.TokenExplicitMaxTtl)
	return checkNetworks(r, role.TokenBoundCidrs)
}

func checkNetworks(r *peerv1.TokenRecord, allowed []string) error {
	if len(allowed) > 0 && (len(r.BoundCidrs) == 0 || !narrower(r.BoundCidrs, networks(allowed))) {
		return fault.New(fault.Precondition, "networks have changed, not renewing: the token's role or user now has different bound CIDRs; log in again")
	}
	return nil
}

// methodOf finds the auth method that an origin is of, and the record of the role or user there. Of
// tokens that others have made there is none.
func (s *Store) methodOf(v *state.View, origin string) (*mount.Mount, string, error) {
	table, err := s.mounts.Table(v)
	if err != nil {
		return nil, "", err
	}
	for _, m := range table.ByPath {
		if record, ok := strings.CutPrefix(origin, m.Prefix); ok {
			return m, record, nil
		}
	}
	return nil, "", nil
}

// recheckCertificate lets an auth method look anew at the certificate that it has bound a token to,
// as at a login: by now it may be revoked. So nobody renews the token without the certificate.
func (s *Store) recheckCertificate(ctx context.Context, call *engine.Call, tx *state.Tx, id *access.Caller) error {
	bound := id.Certificate
	if len(bound) == 0 {
		bound = id.Token.GetRenewalCertificateSha256()
	}
	if len(bound) == 0 || strings.HasPrefix(id.Certifier, created) { // chosen by the maker of a token
		return nil
	}
	m, record, err := s.methodOf(tx.View, id.Certifier)
	if err != nil {
		return err
	}
	if m == nil || m.Engine.Auth.Authenticate == nil {
		return fault.New(fault.Precondition, "cannot renew the token: the auth method that bound it to a certificate was disabled; log in again")
	}
	if len(call.Certificates) == 0 || !bytes.Equal(bound, sha256Of(call.Certificates[0])) {
		return fault.New(fault.Denied, "renewing the token requires a connection with its client certificate, so that revocation can be checked")
	}
	_, role, _ := strings.Cut(record, "/")
	again := *call
	again.Tx, again.Options = tx.Below(m.Prefix), m.Options
	_, err = m.Engine.Auth.Authenticate(ctx, &again, role, "")
	return err
}

func sha256Of(c *x509.Certificate) []byte {
	sum := sha256.Sum256(c.Raw)
	return sum[:]
}
