package pki

import (
	"cmp"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The stages of a rotation.
const (
	stageNone         = "none"
	stageSigning      = "signing"
	stageDistributing = "distributing"
	stageSwitched     = "switched"
	stageRetired      = "retired"
)

func rotationRoutes() []engine.Route {
	const pattern = issuerPattern + "/rotation"
	return engine.Settings(impact.Neutral, []engine.Route{
		engine.Handle(engine.Read, pattern, "read the stage of an issuer's rotation, and what depends on the issuer", readRotation),
		signing(engine.Handle(engine.Write, pattern, "create the successor of a root, or the key and CSR of an intermediate's successor", startRotation).
			WithCounterpart(issuerPattern).Issuing().Affecting(impact.Use | impact.Configure)),
		engine.Handle(engine.Delete, pattern, "cancel a rotation before its switch", cancelRotation).WithCounterpart(issuerPattern),
		engine.Handle(engine.Write, pattern+"/switch", "move the default and the roles from an issuer to its successor", switchRotation).
			WithCounterpart("config/issuers").AffectingMount(impact.Configure),
		engine.Handle(engine.Write, pattern+"/retire", "stop issuing with an issuer that was replaced, and stop publishing it", retireRotation).
			WithCounterpart(issuerPattern).AffectingMount(impact.Configure),
	})
}

// rotation replaces the CA of an issuer. The stage follows from the issuer's record and from
// whether the new key has a certificate, so every step can be repeated.
type rotation struct {
	hierarchy
	old, next *node
}

func loadRotation(call *engine.Call) (r rotation, err error) {
	if r.hierarchy, r.old, err = loadNode(call, call.Path); err != nil {
		return r, err
	}
	if r.old.KeyId == "" {
		return r, invalid("this mount does not have the key of the issuer %s; rotate it in the mount that does, or rotate the intermediate below an offline root", r.old.label())
	}
	for _, n := range r.self.nodes { // a CA has one rotation, whichever of its certificates is named
		if r.old.ofCA(n) && r.old.NextKeyId == "" && (n.NextKeyId != "" || n.isRoot() && !r.old.isRoot()) {
			r.old = n
		}
	}
	r.next = r.old.successor()
	return r, nil
}

func (n *node) rotateCommand() string {
	return "conclave pki rotate " + advice.Quote(n.label()) + " --mount " + advice.Quote(n.in.Path)
}

func (r rotation) stage() string {
	switch {
	case r.old.Retired:
		return stageRetired
	case r.successorRevoked():
		return stageNone
	case r.old.SwitchedAt != 0:
		return stageSwitched
	case r.next != nil:
		return stageDistributing
	case r.old.NextCsr != nil:
		return stageSigning
	}
	return stageNone
}

// successorRevoked reports whether the rotation must start again. The key of a revoked successor
// may be compromised, so it is never certified again.
func (r rotation) successorRevoked() bool {
	return r.next == nil && r.old.NextKeyId != "" &&
		slices.ContainsFunc(slices.Concat(r.self.nodes, r.self.tombstones), r.isRevokedSuccessor)
}

func (r rotation) isRevokedSuccessor(n *node) bool {
	return n.KeyId != "" && n.KeyId == r.old.NextKeyId && n.RevokedAt != 0
}

// replaced returns the old issuer and its revoked successors, oldest first. They share the next
// successor, because the default, roles and intermediates may have moved to any of them.
func (r rotation) replaced() []*node {
	return slices.DeleteFunc(slices.Clone(r.self.nodes), func(n *node) bool {
		if n.NextKeyId != "" {
			return n.NextKeyId != r.old.NextKeyId
		}
		return n.Id != r.old.Id && (!r.successorRevoked() || !r.isRevokedSuccessor(n))
	})
}

func (r rotation) changeReplaced(change func(*conclavev1.PKIIssuerRecord)) error {
	for _, n := range r.replaced() {
		if err := changeIssuer(r.call, n.Id, change); err != nil {
			return err
		}
	}
	return nil
}

// Replaces reports whether rotations have switched from an issuer to another.
func Replaces(call *engine.Call, next, old *Issuer) bool {
	h, err := loadHierarchy(call)
	if err != nil {
		return false
	}
	for n := h.node(old); n != nil && n.SwitchedAt != 0; n = n.successor() {
		if n.NextKeyId == next.KeyId {
			return true
		}
	}
	return false
}

// numbered returns a name with the next number after a separator, such as root-2 for root.
func numbered(name, separator string, limit int) string {
	n := 1
	if at := strings.LastIndex(name, separator); at >= 0 {
		if last, err := strconv.ParseUint(name[at+len(separator):], 10, 16); err == nil {
			name, n = name[:at], int(last)
		}
	}
	suffix, runes := separator+strconv.Itoa(n+1), []rune(name)
	return strings.TrimSpace(string(runes[:min(len(runes), limit-len(suffix))]) + suffix)
}

// nextSubject changes the common name, because some verifiers find a CA or a CRL by name alone.
func (r rotation) nextSubject(commonName string) (subject pkix.Name, raw []byte, err error) {
	oid, generated := asn1.ObjectIdentifier{2, 5, 4, 3}, r.old.Cert.Subject.CommonName
	others := slices.DeleteFunc(slices.Clone(r.old.Cert.Subject.Names), func(a pkix.AttributeTypeAndValue) bool { return a.Type.Equal(oid) })
	for {
		generated = numbered(cmp.Or(generated, "CA"), " G", maxCommonName)
		subject.CommonName = cmp.Or(commonName, generated)
		subject.ExtraNames = append(slices.Clone(others), pkix.AttributeTypeAndValue{Type: oid, Value: subject.CommonName})
		if raw, err = asn1.Marshal(subject.ToRDNSequence()); err != nil || utf8.RuneCountInString(commonName) > maxCommonName {
			return subject, nil, invalid("a common name must be text of at most %d characters", maxCommonName)
		}
		if commonName != "" || !slices.ContainsFunc(r.byName[normalizedName(raw)], func(n *node) bool { return n.in == r.self }) {
			return subject, raw, nil
		}
	}
}

// nextName returns an unused name for the successor of an issuer, if that has a name.
func (c catalog) nextName(name string) string {
	for name != "" && find(c.Issuers, func(e *entry) bool { return e.Name == name }) != nil {
		name = numbered(name, "-", maxCommonName)
	}
	return name
}

// predecessor returns the issuer whose unfinished rotation has created a key, or nil.
func (c catalog) predecessor(call *engine.Call, keyID string) (*Issuer, error) {
	all, err := c.load(call)
	for _, i := range all {
		if keyID != "" && i.NextKeyId == keyID && i.SwitchedAt == 0 {
			return i, nil
		}
	}
	return nil, err
}

func startRotation(ctx context.Context, call *engine.Call, in *conclavev1.PKIRotationStart) (*conclavev1.Nothing, error) {
	r, err := loadRotation(call)
	if err = cmp.Or(err, (&Names{CommonName: in.CommonName}).checkForm()); err != nil {
		return nil, err
	}
	if r.stage() != stageNone {
		return new(conclavev1.Nothing), nil
	}
	t := copyOf(r.old.Cert)
	t.SubjectKeyId, t.ExtraExtensions = nil, extensionsExcept(t.ExtraExtensions, oidSubjectKeyID)
	if t.Subject, t.RawSubject, err = r.nextSubject(in.CommonName); err != nil {
		return nil, err
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	kind, bits, _ := describeKey(r.old.Cert.PublicKey) // it was checked when the issuer was added
	k, err := c.keyForCA(ctx, call, "internal", &caRequest{KeyType: kind, KeyBits: bits})
	if err != nil {
		return nil, err
	}
	var csr []byte
	if r.old.isRoot() {
		err = r.addNextRoot(c, t, k.signer)
	} else if csr, err = x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{RawSubject: t.RawSubject, ExtraExtensions: t.ExtraExtensions}, k.signer); err != nil {
		err = fault.Wrap(err, fault.Invalid, "the issuer has a value that a CSR cannot encode")
	}
	if err != nil {
		return nil, err
	}
	if err := r.changeReplaced(func(old *conclavev1.PKIIssuerRecord) { old.NextKeyId, old.NextCsr, old.SwitchedAt = k.Id, csr, 0 }); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), c.save(call)
}

// addNextRoot also has the old root cross-sign the new one, for verifiers that are not updated.
func (r rotation) addNextRoot(c catalog, t *x509.Certificate, key crypto.Signer) error {
	call, current := r.call, c.DefaultIssuer
	t.NotBefore, t.NotAfter = call.Now.Add(-backdate), call.Now.Add(r.old.lifetime()).Truncate(time.Second)
	cross := *t
	cross.ExtraExtensions, cross.NotAfter = slices.Clone(t.ExtraExtensions), r.old.Cert.NotAfter
	if _, err := c.addRoot(call, t, key, c.nextName(r.old.Name)); err != nil {
		return err
	}
	c.DefaultIssuer = current
	d, err := newDraft(call, r.old.Issuer, &cross)
	if fault.Is(err, fault.Invalid) || r.old.remainingPathLength() >= 0 {
		call.Warn("the new root is not cross-signed, because the old one cannot issue or limits the path length; every verifier needs the new root before the switch")
		return nil
	}
	if err != nil {
		return err
	}
	issued, err := d.sign(call, key.Public())
	if err != nil {
		return err
	}
	cert, err := parseCertificate("the cross-signed root", issued.DER)
	if err == nil {
		_, _, err = c.addIssuer(call, cert, newID(call), "")
	}
	return err
}

// admit rejects a step with obstacles, unless it is forced.
func (r rotation) admit(ctx context.Context, in *conclavev1.PKIRotationStep) error {
	if r.call.Audit("successor_key_id", r.old.NextKeyId); in.Force {
		r.call.Audit("forced", "true")
		return nil
	}
	report, err := r.report(ctx)
	if err == nil && len(report.Obstacles) > 0 {
		err = fault.New(fault.Precondition, "%s. To continue anyway, add --force (in the API, force=true)", strings.Join(report.Obstacles, ". Also, "))
	}
	return err
}

func switchRotation(ctx context.Context, call *engine.Call, in *conclavev1.PKIRotationStep) (*conclavev1.Nothing, error) {
	r, err := loadRotation(call)
	switch {
	case err != nil:
		return nil, err
	case r.old.Retired:
		return new(conclavev1.Nothing), nil
	case r.next == nil:
		return nil, fault.New(fault.Precondition, "the issuer %s has no successor yet; create it with '%s'", r.old.label(), r.old.rotateCommand())
	case r.next.Retired:
		return nil, fault.New(fault.Precondition, "the successor %s is retired too; select a current issuer at config/issuers", r.next.label())
	}
	if _, err := r.checkIssuing(r.next); err != nil {
		return nil, err
	}
	if r.stage() == stageDistributing {
		if err := r.admit(ctx, in); err != nil {
			return nil, err
		}
	}
	c, err := editCatalog(call)
	if err != nil {
		return nil, err
	}
	isDefault, pinned := r.users(c)
	if r.stage() == stageSwitched && !isDefault && len(pinned) == 0 {
		return new(conclavev1.Nothing), nil
	}
	for _, role := range pinned {
		moved := proto.CloneOf(role.PKIRole)
		moved.IssuerRef = r.next.label()
		if err := roles.Put(call.Tx, role.Name, moved); err != nil {
			return nil, err
		}
	}
	if len(pinned) > 0 {
		call.Warn("the issuer_ref of roles (%d), such as %s, is now %s; update any tool that manages them", len(pinned), pinned[0].Name, r.next.label())
	}
	if isDefault {
		c.DefaultIssuer = r.next.Id
	}
	if err := cmp.Or(
		r.changeReplaced(func(old *conclavev1.PKIIssuerRecord) { old.SwitchedAt = call.Now.Unix() }),
		changeIssuer(call, r.next.Id, func(next *conclavev1.PKIIssuerRecord) {
			next.Settings.LeafNotAfterBehavior = cmp.Or(next.Settings.LeafNotAfterBehavior, r.old.Settings.GetLeafNotAfterBehavior())
			next.Settings.AutoRenew = new(r.old.autoRenews() && r.next.autoRenews())
		}),
	); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), c.save(call)
}

// users returns whether a replaced CA is the default, and the roles that name one.
func (r rotation) users(c catalog) (isDefault bool, pinned []*Role) {
	replaced := r.replaced()
	isOld := func(ref string) bool {
		e, _ := c.issuer(ref) // a role can name a deleted issuer
		return slices.ContainsFunc(replaced, func(n *node) bool { return n.identity == r.self.identities[e.GetCaId()] })
	}
	return isOld(defaultRef), slices.DeleteFunc(allRoles(r.call), func(role *Role) bool {
		return cmp.Or(role.IssuerRef, defaultRef) == defaultRef || !isOld(role.IssuerRef)
	})
}

func retireRotation(ctx context.Context, call *engine.Call, in *conclavev1.PKIRotationStep) (*conclavev1.Nothing, error) {
	r, err := loadRotation(call)
	switch {
	case err != nil:
		return nil, err
	case r.stage() == stageRetired:
		return new(conclavev1.Nothing), nil
	case r.stage() != stageSwitched:
		return nil, fault.New(fault.Precondition, "the issuer %s has not been replaced; switch to its successor first", r.old.label())
	}
	if err := r.admit(ctx, in); err != nil {
		return nil, err
	}
	if err := r.warnOfUnstored(r.old); err != nil {
		return nil, err
	}
	return r.retire(func(n *node) bool {
		crossSigned := r.old.isRoot() && n.KeyId == r.old.NextKeyId && slices.ContainsFunc(n.parents(), r.old.ofCA)
		return r.old.ofCA(n) || crossSigned
	})
}

// cancelRotation retires the successor instead of deleting it, because it may have issued.
func cancelRotation(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	r, err := loadRotation(call)
	switch {
	case err != nil:
		return nil, err
	case r.old.NextKeyId == "":
		return new(conclavev1.Nothing), nil
	case r.old.SwitchedAt != 0:
		return nil, fault.New(fault.Precondition, "the rotation has switched, so it cannot be canceled; until you retire the issuer %s, you can select it again at config/issuers", r.old.label())
	}
	isNew := func(n *node) bool { return n.in == r.self && n.KeyId == r.old.NextKeyId }
	if r.next != nil {
		d, err := r.dependentsOf(r.next.ofCA, call.Now)
		c, failed := readCatalog(call)
		if err = cmp.Or(err, failed); err != nil {
			return nil, err
		}
		if isDefault, pinned := (rotation{hierarchy: r.hierarchy, old: r.next}).users(c); isDefault || len(pinned)+d.count+len(d.issuers) > 0 {
			return nil, fault.New(fault.Precondition, "the successor %s is already in use; finish the rotation, or revoke the successor first", r.next.label())
		}
		if err := r.warnOfUnstored(r.next); err != nil {
			return nil, err
		}
	}
	replaced := r.replaced()
	last := replaced[len(replaced)-1]
	if err := r.changeReplaced(func(old *conclavev1.PKIIssuerRecord) {
		if old.NextKeyId, old.NextCsr = "", nil; old.KeyId != last.KeyId {
			old.NextKeyId = last.KeyId // the next rotation must still replace a revoked successor
		}
	}); err != nil {
		return nil, err
	}
	return r.retire(isNew)
}

func (r rotation) retire(match func(*node) bool) (*conclavev1.Nothing, error) {
	c, err := editCatalog(r.call)
	for _, n := range r.self.nodes {
		if err == nil && match(n) {
			err = changeIssuer(r.call, n.Id, func(record *conclavev1.PKIIssuerRecord) { record.Retired = true })
		}
	}
	if err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), c.save(r.call)
}
