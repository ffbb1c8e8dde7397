package rotation

import (
	"context"
	"crypto/x509"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The pki rotator replaces a stored certificate and its key with new ones from a PKI mount of the
// namespace. One transaction issues the certificate and makes it the current version.

// issuerAt returns the mount and the role of a path such as "pki/issue/web".
func (s *Store) issuerAt(v *state.View, path string) (*mount.Mount, string, error) {
	m, inside := s.mounts.Of(v, path)
	role, ok := strings.CutPrefix(inside, "issue/")
	if m == nil || m.Authority() == nil || m.Authority().X509 == nil || !ok || engine.CheckPath(path) != nil {
		return nil, "", fault.New(fault.Invalid, "role must be the issue path of a role in a PKI mount, such as pki/issue/web")
	}
	return m, role, nil
}

func (s *Store) checkRole(tx *state.Tx, p *conclavev1.RotationPolicy) error {
	switch {
	case p.Rotator != byPKI:
		return fault.New(fault.Invalid, "role applies only to the pki rotator")
	case p.Path == "" || p.Path == "*":
		return fault.New(fault.Invalid, "the pki rotator requires a path, such as secret/web/*: saving the policy accepts the names of all certificates below that path")
	}
	m, role, err := s.issuerAt(tx.View, p.GetRole())
	if err == nil && !p.Paused && tx.View.RevisionOf(m.Prefix+"roles/"+role) == 0 {
		return fault.New(fault.Invalid, "the PKI mount has no role %s", role)
	}
	return err
}

// mayIssue rejects an author who could not request every certificate that the policy might.
func (s *Store) mayIssue(ctx context.Context, call *engine.Call, p *conclavev1.RotationPolicy) error {
	if p.GetRole() == "" {
		return nil
	}
	r := s.mounts.Request(state.Whole(call.Tx).View, access.CalledBy(ctx).From, p.GetRole(), policy.Update, call.Now)
	r.Parameters = policy.Setting("", "common_name", "alt_names", "ip_sans", "uri_sans")
	if !s.mounts.Allows(access.CallerOf(ctx).ACL, r) {
		return fault.New(fault.Denied, "permission denied: a policy with this role requires the update capability on %s, without parameter constraints", p.GetRole())
	}
	return nil
}

// renew is the step create.
func (t *secretTx) renew() error {
	value, err := t.issue()
	if isRefusal(err) {
		return t.stumble(err)
	}
	if err != nil {
		return err
	}
	t.r.Former = t.Version // the names come from the current version, also if it is newer than the rotation
	if err := t.propose(value); err != nil {
		return err
	}
	return t.handle(onSuccess)
}

func (t *secretTx) issue() (*conclavev1.Value, error) {
	if r := t.rule; r == nil || r.GetRole() != t.r.Policy.GetRole() || r.obstacle(t.Item) != "" {
		return nil, fault.New(fault.Precondition, "the policy %s was changed or suspended, or no longer applies to the secret", t.r.Policy.Name)
	}
	m, role, err := t.issuerAt(t.tx.View, t.r.Policy.GetRole())
	if err != nil {
		return nil, err
	}
	if guard.ReadNeedsApproval(t.tx.View, m, "") && !t.r.Emergency {
		return nil, fault.New(fault.Precondition, "%s requires approval, so it cannot renew certificates automatically; use a role of another mount", t.r.Policy.GetRole())
	}
	earlier, err := t.values().Certificate(t.call(), 0)
	if err != nil {
		return nil, err
	}
	if err := t.checkNames(m, earlier); err != nil {
		return nil, err
	}
	call := m.Call(t.tx, t.now)
	holder := engine.Holder{Kind: "rotation", Name: t.Path, Namespace: t.tx.View.Namespace()}
	pair, err := m.Authority().X509.Renew(context.Background(), call, role, earlier, holder)
	if err != nil {
		return nil, fault.Wrap(err, fault.KindOf(err), "%s: %s", t.r.Policy.GetRole(), fault.From(err).Msg)
	}
	t.auditIssued(call.Facts)
	return t.values().WithKeyPair(t.call(), pair)
}

// checkNames keeps the writer of a secret from choosing the names of a new certificate, which a
// self-signed one would allow. Either the policy's author has accepted the secret by saving the
// policy after it, or the secret has the key of a certificate that the mount has issued.
func (t *secretTx) checkNames(m *mount.Mount, c *x509.Certificate) error {
	name := t.r.Policy.Name
	if t.tx.Guard(t.Key); t.tx.View.PositionOf(t.Key) < t.tx.View.PositionOf(policiesPrefix+name) {
		return nil
	}
	signed, revoked, err := m.Authority().X509.Status(m.Call(t.tx, t.now), c)
	why := "the PKI mount has not issued its certificate"
	switch {
	case err != nil, signed && (!revoked || t.r.Compromised):
		return err
	case signed:
		why = "its certificate is revoked"
	}
	return fault.New(fault.Precondition, "the secret was written after the policy, and %s; check the certificate's names, then write the policy %s again to accept them", why, name)
}

// retireCertificate ends the grace period. A certificate whose key has leaked is revoked, and any
// other one is left to expire.
func (t *secretTx) retireCertificate() error {
	if !t.r.Compromised {
		return t.handle(onSuccess)
	}
	// The mark covers all earlier versions, and so does the revocation.
	for version := t.r.Former; version > 0 && t.r.Former-version < maxRevoked; version-- {
		c, err := t.values().Certificate(t.call(), version)
		if isRefusal(err) || err == nil && !c.NotAfter.After(t.now) {
			continue
		}
		if err != nil {
			return err
		}
		revoked, err := t.revoke(c)
		if err != nil {
			return err
		}
		if !revoked {
			t.r.AcceptedUntil = max(t.r.AcceptedUntil, c.NotAfter.Unix())
		}
	}
	return t.handle(onSuccess)
}

// maxRevoked is how many versions of a compromised secret are revoked.
const maxRevoked = 100

// revoke reports false for a certificate that the mount of the policy has not signed.
func (t *secretTx) revoke(c *x509.Certificate) (bool, error) {
	m, _, err := t.issuerAt(t.tx.View, t.r.Policy.GetRole())
	if err != nil {
		return false, nil // the mount was removed
	}
	call := m.Call(t.tx, t.now)
	signed, err := m.Authority().X509.Revoke(call, c)
	if err != nil {
		return false, err
	}
	return signed, t.mounts.NoteRevoked(t.host, m.Prefix, call)
}

func (t *secretTx) auditIssued(facts []engine.Fact) {
	fields := []audit.Field{{Name: "path", Value: t.Path}, {Name: "id", Value: t.r.Id}}
	for _, fact := range facts {
		fields = append(fields, audit.Field{Name: fact.Name, Value: fact.Value})
	}
	t.tx.Audit("rotation/issued", fields...)
}
