package pki

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// maxReported limits each list of a report.
const maxReported = 100

type rotationReport struct {
	rotation
	out *conclavev1.PKIRotation
}

func readRotation(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.PKIRotation, error) {
	r, err := loadRotation(call)
	if err != nil {
		return nil, err
	}
	return r.report(ctx)
}

func (r rotation) report(ctx context.Context) (*conclavev1.PKIRotation, error) {
	p := rotationReport{r, &conclavev1.PKIRotation{Stage: r.stage(), Issuer: r.old.label()}}
	if r.next != nil {
		p.out.Successor = r.next.label()
	}
	switch stage := r.stage(); {
	case stage == stageSigning:
		p.describeCSR()
	case r.next == nil:
	case stage == stageDistributing:
		if err := cmp.Or(p.checkReaders(ctx), p.checkSuccessor(), p.checkLogins()); err != nil {
			return nil, err
		}
	case stage == stageSwitched && r.old.isRoot(): // its retirement ends the cross-signing
		if err := cmp.Or(p.checkReaders(ctx), p.checkLogins()); err != nil {
			return nil, err
		}
	}
	if err := p.checkDependents(); err != nil {
		return nil, err
	}
	return p.out, nil
}

func (p rotationReport) obstacle(format string, args ...any) {
	p.out.Obstacles = appendNew(p.out.Obstacles, fmt.Sprintf(format, args...))
}

// describeCSR names the old issuer's parent as the signer, or the CA that has replaced the parent.
func (p rotationReport) describeCSR() {
	p.out.Csr, p.out.MaxPathLength = toPEM("CERTIFICATE REQUEST", p.old.NextCsr), int64(p.old.Cert.MaxPathLen)
	var longest time.Duration
	for _, n := range p.old.parents() {
		for n.SwitchedAt != 0 && n.successor() != nil {
			n = n.successor()
		}
		s, err := p.checkIssuing(n)
		if left := n.Cert.NotAfter.Sub(p.call.Now); err == nil && n.can(usageIssue) && left > longest {
			longest, p.out.Signer = left, n.in.Path+"/"+issuerPrefix+n.label()
			ttl := min(p.old.lifetime(), min(left, s.Expires.Sub(p.call.Now))-time.Minute) // the signing comes later
			p.out.TtlSeconds = uint64(max(ttl, minRenewed) / time.Second)
		}
	}
}

func (p rotationReport) checkReaders(ctx context.Context) error {
	if meter := p.call.Meter; meter != nil {
		missing, err := engine.Ask(ctx, p.call, "readers", func(ctx context.Context) ([]string, error) { return meter.ReportAll(ctx), nil })
		if err != nil {
			return err
		}
		if len(missing) > 0 {
			p.out.NotCovered = append(p.out.NotCovered, "the latest readers of the nodes "+strings.Join(missing, ", "))
		}
	}
	for _, m := range p.below(p.old.ofCA) {
		h := p.from(m)
		roots, err := h.roots()
		if err != nil {
			return err
		}
		for n, issuers := range [][]*node{roots, h.listing()} {
			document, earlier := []string{rootsDocument, crlsDocument}[n], len(p.out.OutdatedReaders)
			complete, err := h.addReaders(p.out, document, versionOf(issuers))
			if err != nil {
				return err
			}
			if outdated := p.out.OutdatedReaders[earlier:]; len(outdated) > 0 {
				p.obstacle("readers (%d), such as %s, lack the current %s; wait for them, change their paths, or update a copy from its address with 'conclave read %s/%[3]s'", len(outdated), outdated[0].Address, advice.Quote(document), advice.Quote(m.Path))
			}
			if !complete {
				p.obstacle("the mount %s has more readers than can be tracked; check them yourself", m.Path)
			}
		}
	}
	p.out.OutdatedReaders = p.out.OutdatedReaders[:min(len(p.out.OutdatedReaders), maxReported)]
	p.out.NotCovered = append(p.out.NotCovered, "verifiers that have not downloaded their trust in 7 days, share an address, or have not reloaded it")
	return nil
}

// checkSuccessor finds what the old issuer provides and the new one does not.
func (p rotationReport) checkSuccessor() error {
	before := lineage([]*node{p.old}, anyNode)
	after, err := p.validLineage(p.equivalents(p.next))
	if err != nil {
		return err
	}
	if slices.ContainsFunc(before, (*node).isRoot) && !slices.ContainsFunc(after, (*node).isRoot) {
		p.obstacle("the successor has no valid chain to a known root; write the root to issuers/import/cert")
	}
	if _, err := p.checkIssuing(p.next); fault.Is(err, fault.Invalid) {
		p.obstacle("%s", fault.From(err).Msg)
	}
	for _, n := range after {
		if list := p.importedCRL(n.identity); list != nil && p.crlSigner(n) == nil && hasExpired(list.RevocationList, p.call.Now) {
			p.obstacle("the CRL of the issuer %s expired at %s; write a current one to issuers/import/cert", p.label(n), rfc3339(list.NextUpdate))
		}
	}
	lacksCRL := func(n *node) bool { return !p.hasCRL(n) }
	switch at := slices.IndexFunc(after, lacksCRL); {
	case at < 0:
	case slices.ContainsFunc(before, lacksCRL):
		p.out.NotCovered = append(p.out.NotCovered, "revocations by the issuer "+p.label(after[at])+", whose CRL is not imported")
	default:
		p.obstacle("the issuer %s has no CRL; write one to issuers/import/cert", p.label(after[at]))
	}
	old, next := p.old.Cert, p.next.Cert
	if hasConstraints(old) && !hasConstraints(next) || allowsMore(old, next) || len(old.ExtKeyUsage) > 0 && len(next.ExtKeyUsage) == 0 || len(old.Policies) > 0 && len(next.Policies) == 0 {
		p.obstacle("the successor lacks the name constraints, path length, extended key usages or policies of the old issuer; cancel the rotation, and sign the next CSR with them")
	}
	urls := urlsOf(p.old.Settings)
	if len(allURLs(urls)) == 0 {
		urls, err = urlConfig.get(p.call)
	} else if len(allURLs(urlsOf(p.next.Settings))) == 0 {
		p.obstacle("the old issuer has its own URLs; set those of the successor at issuer/%s", p.next.label())
	}
	for _, url := range urls.CrlDistributionPoints {
		if strings.HasSuffix(strings.TrimSuffix(url, "/pem"), "/"+p.self.Path+"/crl") || strings.HasSuffix(url, "path}}/crl") {
			p.obstacle("certificates name the CRL of the default issuer, which the switch changes; use {{issuer_id}} at config/urls, and let the earlier certificates expire")
		}
	}
	return err
}

// allowsMore reports whether a successor drops or changes a constraint.
func allowsMore(old, next *x509.Certificate) bool {
	adds := func(known, all []string) bool {
		return slices.ContainsFunc(all, func(name string) bool { return !slices.Contains(known, name) })
	}
	ranges := func(all []*net.IPNet) (texts []string) {
		for _, r := range all {
			texts = append(texts, r.String())
		}
		return texts
	}
	constraints := func(c *x509.Certificate) (permitted, excluded [][]string) {
		return [][]string{c.PermittedDNSDomains, c.PermittedEmailAddresses, c.PermittedURIDomains, ranges(c.PermittedIPRanges)},
			[][]string{c.ExcludedDNSDomains, c.ExcludedEmailAddresses, c.ExcludedURIDomains, ranges(c.ExcludedIPRanges)}
	}
	permitted, excluded := constraints(old)
	permits, excludes := constraints(next)
	for i := range permitted {
		if len(permitted[i]) > 0 && (len(permits[i]) == 0 || adds(permitted[i], permits[i])) || adds(excludes[i], excluded[i]) {
			return true
		}
	}
	return old.MaxPathLen >= 0 && (next.MaxPathLen < 0 || next.MaxPathLen > old.MaxPathLen)
}

// checkLogins finds the roles of auth methods that trust the old CA and not the new one.
func (p rotationReport) checkLogins() error {
	if p.call.Options.Trust == nil {
		return nil
	}
	rules, err := p.call.Options.Trust.Rules(p.call)
	for _, rule := range rules {
		trusts := func(n *node) bool {
			return slices.ContainsFunc(lineage([]*node{n}, anyNode), func(o *node) bool {
				return slices.ContainsFunc(rule.CAs, func(ca *x509.Certificate) bool { return identityOf(ca) == o.identity || hasSigned(ca, o.Cert) })
			})
		}
		if trusts(p.old) && !trusts(p.next) {
			p.obstacle("%s trusts only the old CA; add the new one to its certificate", rule.Role)
		}
	}
	return err
}

func (p rotationReport) checkDependents() error {
	d, err := p.dependentsOf(p.old.ofCA, p.call.Now)
	_, unstored, failed := unstoredRoles(p.call)
	c, _ := readCatalog(p.call) // unstoredRoles has read it
	if err = cmp.Or(err, failed); err != nil {
		return err
	}
	slices.SortStableFunc(d.own, func(a, b *conclavev1.PKIDependent) int { return cmp.Compare(b.Expiration, a.Expiration) })
	p.out.Dependents, p.out.DependentCertificates = uint32(d.count), d.own[:min(len(d.own), maxReported)]
	p.out.NotCovered = append(p.out.NotCovered, "certificates of no_store roles, and those that were issued outside this namespace")
	if idle := map[string]*node{stageDistributing: p.next, stageSwitched: p.old}[p.stage()]; idle != nil && unstored > 0 {
		p.out.NotCovered = append(p.out.NotCovered, p.describeUnstored(idle, unstored))
	}
	if p.stage() != stageSwitched {
		return nil
	}
	if isDefault, pinned := p.users(c); isDefault || len(pinned) > 0 {
		p.obstacle("the default or a role uses the old issuer again; repeat the switch")
	}
	for _, n := range d.issuers[:min(len(d.issuers), maxReported)] {
		p.obstacle("the issuer %s depends on the old issuer; rotate and retire it first", p.label(n))
	}
	for _, n := range p.byCA[p.old.identity] {
		switched := func(o *node) bool { return n.ofCA(o) && o.SwitchedAt != 0 }
		if n.can(usageIssue) && !slices.ContainsFunc(n.in.nodes, switched) {
			p.obstacle("the issuer %s is the same CA, and would also retire; switch to a successor there, or delete it", p.label(n))
		}
	}
	if d.count > 0 {
		p.obstacle("valid certificates (%d) depend on the old issuer until %s; wait, or replace and revoke them", d.count, rfc3339(d.last))
	}
	if until := time.Unix(p.old.SwitchedAt, 0).Add(unstored); unstored > 0 && until.After(p.call.Now) {
		p.obstacle("certificates of no_store roles can be valid until %s; wait until then", rfc3339(until))
	}
	return nil
}

// describeUnstored names the certificates of an issuer that no role selects and no record shows.
func (r rotation) describeUnstored(n *node, ttl time.Duration) string {
	return fmt.Sprintf("no_store certificates that clients requested through issuer/%s/, which can be valid until %s; only the audit log has them", n.label(), rfc3339(r.call.Now.Add(ttl)))
}

func (r rotation) warnOfUnstored(n *node) error {
	_, ttl, err := unstoredRoles(r.call)
	if ttl > 0 {
		r.call.Warn("the checks did not cover %s", r.describeUnstored(n, ttl))
	}
	return err
}
