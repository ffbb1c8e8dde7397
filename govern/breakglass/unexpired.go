package breakglass

import (
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/order"
)

// Some credentials work outside of the cluster until they expire, whatever an order does. They are
// residual targets.

func (f *search) findUnexpired(in *space) error {
	if !f.revokesIssued() {
		return nil
	}
	for _, at := range slices.Sorted(maps.Keys(in.mounts)) {
		if err := f.findRemainders(in, at, in.mounts[at]); err != nil {
			return err
		}
	}
	return f.findIdentityTokens(in)
}

// findRemainders adds what is left of leases that ended before the order.
func (f *search) findRemainders(in *space, at string, m *mount.Mount) error {
	for r, err := range engine.Remainders(in.Begin(false).Below(m.Prefix), f.now) {
		if err != nil {
			return err
		}
		reason, _ := f.mismatch(in, m, r.Path)
		hit := reason == "" && f.scope.Covers(in.View)
		if f.scope.NamesCallers() {
			if hit, err = f.isHolder(engine.DecodeHolder(r.Holder)); err != nil {
				return err
			}
		}
		if hit {
			t := f.add(in, kindUnexpired, m.Prefix+r.Subject, at+"/"+r.Path, r.Subject)
			t.Expires, t.Shown.Detail = r.Until, r.Detail
		}
	}
	return nil
}

// findIdentityTokens adds the roles whose tokens a selected caller may hold. The tokens are not
// stored, and an entity may have got one with policies that it no longer has.
func (f *search) findIdentityTokens(in *space) error {
	if !f.scope.Covers(in.View) || f.scope.NamesSecrets() && !f.scope.NamesCallers() {
		return nil
	}
	roles, err := idtoken.Roles(in.View)
	may := newReadable(f.rights, in, f.now)
	for _, r := range roles {
		allows := func(x right) bool { return x.from == "" && x.acl.Capabilities(r.Path, f.now)&policy.Read != 0 }
		if f.scope.NamesTokens() && !slices.ContainsFunc(may.in(path.Dir(r.Path)), allows) {
			continue
		}
		t := f.add(in, kindUnexpired, r.Path, r.Path, "identity tokens")
		t.Ttl = int64(r.TTL / time.Second)
		t.Shown.Detail = "verifiers accept issued identity tokens until they expire; to withdraw their key, run 'conclave write " + advice.Quote(r.Key) + "/rotate verification_ttl=0'"
	}
	return err
}

// afterRevocation returns the status of a lease that its engine has revoked as far as it can.
func (e *entry) afterRevocation(tx *state.Tx, t *target) (status, detail string, err error) {
	prefix, _ := splitRecord(strings.TrimPrefix(t.Record, mount.Leases))
	r, err := engine.RemainderOf(tx.View.Begin(false).Below(prefix), t.Shown.Name)
	switch {
	case err != nil || r == nil:
		return order.Done, "revoked", err
	case r.Unverified:
		return order.Manual, r.Detail, nil
	case r.Until <= e.now.Unix():
		return order.Done, r.Detail, nil
	}
	e.residualUntil(t, time.Unix(r.Until, 0))
	return order.Residual, r.Detail, nil
}
