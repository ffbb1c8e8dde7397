package pki_test

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"math/rand/v2"
	"net"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// model states the rules of the manual with regular expressions and lists of labels. It shares no
// code with the engine.
type model struct {
	*conclavev1.PKIRole
	entity string
}

var (
	looseHost  = regexp.MustCompile(`^[\w-]*\*?[\w-]*(\.[\w-]+)*$`)
	strictHost = regexp.MustCompile(`^[a-zA-Z0-9*]([a-zA-Z0-9*-]*[a-zA-Z0-9*])?(\.[a-zA-Z0-9]([a-zA-Z0-9-]*[a-zA-Z0-9])?)*$`)
	mailbox    = regexp.MustCompile(`^[\w.+-]+@[\w-]+(\.[\w-]+)*$`)
	spiffeID   = regexp.MustCompile(`^spiffe://[a-z0-9._-]+(/[\w.-]*[\w-][\w.-]*)*$`)
	safeValue  = regexp.MustCompile(`^[^*+/,\s]+$`)
	patterns   = map[string]*regexp.Regexp{}
)

func globs(pattern, star, text string) bool {
	expr := "^" + strings.ReplaceAll(regexp.QuoteMeta(pattern), `\*`, star) + "$"
	if patterns[expr] == nil {
		patterns[expr] = regexp.MustCompile(expr)
	}
	return patterns[expr].MatchString(text)
}

func (m model) entries(all []string, templated bool) (out []string) {
	for _, e := range all {
		if !templated || !strings.Contains(e, "{{") {
			out = append(out, e)
		} else if safeValue.MatchString(m.entity) {
			out = append(out, strings.ReplaceAll(e, "{{identity.entity.name}}", m.entity))
		}
	}
	return out
}

func asciiLower(s string) string {
	b := []byte(s)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return string(b)
}

func (m model) name(name string) bool {
	name = asciiLower(name)
	host := name[strings.Index(name, "@")+1:]
	labels := strings.Split(host, ".")
	stars := strings.Count(name, "*")
	switch {
	case stars > 0 && (!m.GetAllowWildcardCertificates() || stars > 1 || !strings.Contains(strings.Split(name, ".")[0], "*")),
		m.GetEnforceHostnames() && !strictHost.MatchString(host),
		strings.Contains(name, "@") && !mailbox.MatchString(name) && (m.GetEnforceHostnames() || !m.AllowAnyName):
		return false
	case m.AllowAnyName:
		return true
	case m.GetAllowLocalhost() && (labels[len(labels)-1] == "localhost" || labels[len(labels)-1] == "localdomain") && (len(labels) == 1 || m.AllowSubdomains && host[0] != '.'):
		return true
	}
	for _, domain := range m.entries(m.AllowedDomains, m.AllowedDomainsTemplate) {
		want := strings.Split(asciiLower(domain), ".")
		extra := len(labels) - len(want)
		switch {
		case m.AllowBareDomains && (slices.Equal(labels, want) || name == asciiLower(domain)),
			m.AllowSubdomains && extra > 0 && strings.Join(labels[:extra], ".") != "" && slices.Equal(labels[extra:], want),
			m.AllowGlobDomains && strings.Contains(domain, "*") && globs(asciiLower(domain), ".*", name):
			return true
		}
	}
	return false
}

func (m model) uri(text string, count int) bool {
	if strings.HasPrefix(text, "spiffe:") && (count > 1 || !spiffeID.MatchString(text)) {
		return false
	}
	return slices.ContainsFunc(m.entries(m.AllowedUriSans, m.AllowedUriSansTemplate), func(p string) bool {
		if strings.HasPrefix(p, "https://*") {
			return globs(p, "[^/?#]*", text)
		}
		return globs(p, ".*", text)
	})
}

func (m model) allows(n pki.Names) bool {
	ok := true
	if cn := n.CommonName; cn != "" && m.CnValidations[0] != "disabled" {
		ok = slices.Contains(m.CnValidations, map[bool]string{true: "email", false: "hostname"}[strings.Contains(cn, "@")]) && m.name(cn)
	}
	ok = ok && !strings.Contains(n.CommonName, "\x00")
	for _, name := range n.DNS {
		ok = ok && name != "" && name[0] != '.' && looseHost.MatchString(name) && m.name(name)
	}
	for _, name := range n.Emails {
		ok = ok && mailbox.MatchString(name) && m.name(name)
	}
	for _, ip := range n.IPs {
		ok = ok && m.GetAllowIpSans() && (len(m.AllowedIpSansCidr) == 0 || strings.HasPrefix(ip.String(), "10."))
	}
	for _, u := range n.URIs {
		ok = ok && m.uri(u.String(), len(n.URIs))
	}
	return ok && (n.SerialNumber == "" || len(m.AllowedSerialNumbers) > 0 && strings.HasPrefix(n.SerialNumber, "dev-"))
}

type generator struct{ *rand.Rand }

func (g generator) one(of ...string) string { return of[g.IntN(len(of))] }

func (g generator) chance(percent int) bool { return g.IntN(100) < percent }

func (g generator) some(most int, item func() string) (all []string) {
	for range g.IntN(most + 1) {
		all = append(all, item())
	}
	return all
}

func (g generator) model() model {
	domain := func() string {
		return g.one("example.com", "example.com", "Example.COM", "a.example.com", "*.example.com", "api-*.example.com", "{{identity.entity.name}}.example.com", "k.test", "ann@example.com")
	}
	r := &conclavev1.PKIRole{
		KeyType: "ec", Ttl: 60, RequireCn: new(false), AllowedDomains: append(g.some(2, domain), domain()),
		AllowedDomainsTemplate: g.chance(50), AllowBareDomains: g.chance(60), AllowSubdomains: g.chance(60), AllowGlobDomains: g.chance(50),
		AllowAnyName: g.chance(10), AllowWildcardCertificates: new(g.chance(60)), AllowLocalhost: new(g.chance(50)), EnforceHostnames: new(g.chance(70)),
		AllowIpSans: new(g.chance(70)), AllowedIpSansCidr: g.some(1, func() string { return "10.0.0.0/8" }), AllowedUriSansTemplate: g.chance(50),
		AllowedSerialNumbers: g.some(1, func() string { return "dev-*" }), UseCsrCommonName: new(g.chance(80)), UseCsrSans: new(g.chance(80)),
		CnValidations: strings.Fields(g.one("email hostname", "email hostname", "hostname", "email", "disabled")),
		AllowedUriSans: g.some(3, func() string {
			return g.one("spiffe://example.com/*", "spiffe://example.com/{{identity.entity.name}}", "https://*.example.com/x", "*")
		}),
	}
	return model{r, g.one("ann", "ann", "*", "a,b", "a/b", "")}
}

func (g generator) host() string {
	if g.chance(60) {
		return g.one("", "a.", "ann.", "api-1.", "b.a.", "*.", "A.") + "example.com"
	}
	return g.one("", "", "a", ".", "a..", "a*.", "*a*.", "a.*.", "_a.", "-a.", "a b.", "a,b.", "evil.test\x00.", "evil.test@", "evil.test/") +
		g.one("example.com", "EXAMPLE.com", "example.com.", "example.com.evil.test", "example-com", "com", "localhost", "k.test", "\u212a.test", "bücher.example.com")
}

func (g generator) names() (n pki.Names) {
	email := func() string { return g.one("ann", "ann", "bob", "a@b", "*", "") + "@" + g.host() }
	n.CommonName = g.one("", g.host(), g.host(), g.host(), email())
	n.DNS = g.some(1, g.host)
	if g.chance(15) {
		n.Emails = []string{email()}
	}
	if g.chance(15) {
		n.IPs = []net.IP{net.ParseIP(g.one("10.1.2.3", "::ffff:10.1.2.3", "192.0.2.1", "2001:db8::1"))}
	}
	for g.chance(20) {
		n.URIs = append(n.URIs, must(url.Parse(g.one("spiffe://example.com/ann", "spiffe://example.com/bob", "spiffe://example.com/a/../b", "spiffe://example.com/*",
			"spiffe://example.com.evil.test/ann", "spiffe://example.com/ann?x", "https://a.example.com/x", "https://evil.test/.example.com/x", "https://evil.test#.example.com/x"))))
	}
	if g.chance(10) {
		n.SerialNumber = g.one("dev-1", "prod-1")
	}
	return n
}

func (m model) identity() *enginetest.Caller {
	return &enginetest.Caller{Values: map[string]string{"identity.entity.name": m.entity}}
}

// TestNamesAgainstAModel compares the check with the model in both directions. It then sends
// requests and CSRs, and evaluates the names that the certificates really have.
func TestNamesAgainstAModel(t *testing.T) {
	t.Parallel()
	g := generator{rand.New(rand.NewPCG(testsize.Seed(t), 0))}
	pairs, allowed := testsize.Rounds(100_000, 20_000), 0
	for range pairs {
		m, n := g.model(), g.names()
		err := (&pki.Role{PKIRole: m.PKIRole}).CheckNames(&engine.Call{Identity: m.identity()}, n)
		if (err == nil) != m.allows(n) {
			t.Fatalf("the model disagrees with %v for %#v of %q under %s", err, n, m.entity, protojson.Format(m.PKIRole))
		}
		if err == nil {
			allowed++
		}
	}
	if allowed < pairs/10 || allowed > pairs*9/10 {
		t.Errorf("%d of %d pairs were allowed: the generator is one-sided", allowed, pairs)
	}
	ca := newCA(t)
	for _, path := range []string{"issue/r", "sign/r"} {
		issued := 0
		for range 1000 {
			m, n := g.model(), g.names()
			enginetest.Call[*conclavev1.PKIRole](t, ca.Mount, engine.Write, "roles/r", m.PKIRole)
			ca.From.Identity = m.identity()
			out, err := ca.do(engine.Write, path, g.request(n, path == "sign/r"))
			if err != nil {
				continue
			}
			issued++
			c := parse(out.(*bundle).Certificate)
			if got := (pki.Names{CommonName: c.Subject.CommonName, SerialNumber: c.Subject.SerialNumber, DNS: c.DNSNames, Emails: c.EmailAddresses, IPs: c.IPAddresses, URIs: c.URIs}); !m.allows(got) {
				t.Fatalf("%s issued %#v to %q under %s", path, got, m.entity, protojson.Format(m.PKIRole))
			}
		}
		if issued < 50 {
			t.Errorf("%s issued only %d certificates", path, issued)
		}
	}
}

// request has the names in its fields, or in a CSR beside fields with other names.
func (g generator) request(n pki.Names, withCSR bool) fields {
	in := fields{}
	if withCSR {
		der, err := x509.CreateCertificateRequest(nil, &x509.CertificateRequest{
			Subject: pkix.Name{CommonName: n.CommonName, SerialNumber: n.SerialNumber}, DNSNames: n.DNS, EmailAddresses: n.Emails, IPAddresses: n.IPs, URIs: n.URIs,
		}, newKey())
		if err == nil { // it cannot encode every name
			in["csr"] = toPEM("CERTIFICATE REQUEST", der)
		}
		if n = g.names(); g.chance(70) {
			return in
		}
	}
	var ips, uris []string
	for _, ip := range n.IPs {
		ips = append(ips, ip.String())
	}
	for _, u := range n.URIs {
		uris = append(uris, u.String())
	}
	in["common_name"], in["serial_number"], in["alt_names"], in["ip_sans"], in["uri_sans"] = n.CommonName, n.SerialNumber, slices.Concat(n.DNS, n.Emails), ips, uris
	return in
}
