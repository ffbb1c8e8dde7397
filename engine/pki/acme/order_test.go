package acme

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"fmt"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	client "golang.org/x/crypto/acme"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestFinalizeTakesOnlyTheKeyFromTheCSR(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u := f.user(web)
	const name = "a.example.test"
	o := must(u.authorize(dns01, u.publish, name, "b.example.test"))
	both := []string{name, "B.example.test"}
	for what, csr := range map[string]*x509.CertificateRequest{
		"a missing name": {DNSNames: both[:1]},
		"another name":   {DNSNames: []string{name, "c.example.test"}},
		"a common name":  {DNSNames: both, Subject: pkix.Name{CommonName: "c.example.test"}},
		"an address":     {DNSNames: both, IPAddresses: []net.IP{net.IPv4(192, 0, 2, 1)}},
		"a URI":          {DNSNames: both, URIs: []*url.URL{{Scheme: "spiffe", Host: "example.test"}}},
	} {
		_, err := u.finalize(o, csr, newKey())
		f.expect(what, err, "badCSR")
	}
	_, err := u.finalize(o, requestFor(both...), u.Key)
	f.expect("the account key", err, "badCSR")

	isCA := pkix.Extension{Id: asn1.ObjectIdentifier{2, 5, 29, 19}, Value: must(asn1.Marshal(struct{ CA bool }{true}))}
	csr := &x509.CertificateRequest{DNSNames: both[:1], Subject: pkix.Name{CommonName: both[1], Organization: []string{"Admins"}}, ExtraExtensions: []pkix.Extension{isCA}}
	if leaf := must(u.finalize(o, csr, newKey()))[0]; leaf.IsCA || leaf.Subject.String() != "CN=b.example.test" {
		t.Errorf("the certificate of %s is a CA: %t", leaf.Subject, leaf.IsCA)
	}
	_, err = u.finalize(o, csr, newKey())
	f.expect("a second certificate", err, "orderNotReady")
}

func TestAReadyOrderCanBecomeUnusable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u := f.user(web)
	const name = "a.example.test"
	for _, c := range []struct {
		what, want string
		change     func(*client.Order)
	}{
		{"deactivated", "orderNotReady", func(o *client.Order) { f.expect("deactivate", u.RevokeAuthorization(t.Context(), o.AuthzURLs[0]), "") }},
		{"expired", "orderNotReady", func(*client.Order) { f.elapsed.Add(int64(orderTTL)) }},
		{"narrower role", "badCSR", func(*client.Order) { f.write("roles/web", `{"allowed_domains":"other.test","key_type":"any"}`) }},
	} {
		o := must(u.authorize(dns01, u.publish, name))
		c.change(o)
		_, err := u.finalize(o, requestFor(name), newKey())
		f.expect(c.what, err, c.want)
	}
}

func TestOpenOrdersAreLimitedAndListed(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u := f.user(web)
	const order = `{"identifiers":[{"type":"dns","value":"a.example.test"}]}`
	u.post("new-order", order)
	tx := f.State.Begin()
	for path := range tx.Scan(ordersPrefix, "") {
		record, _, _ := tx.Get(path)
		for i := 1; i < maxOpenOrders; i++ {
			tx.Put(fmt.Sprint(path, i), record)
		}
	}
	f.State.Commit(tx)
	if got := u.post("new-order", order); got.kind() != "rateLimited" || got.header.Get("Retry-After") == "" {
		t.Errorf("%+v", got)
	}
	listed := 0
	for next, more := "orders", true; more; {
		page := u.post(next, "")
		listed += len(page.body["orders"].([]any))
		next, more = strings.CutSuffix(strings.TrimPrefix(page.header.Get("Link"), "<"+u.base), `>;rel="next"`)
	}
	f.elapsed.Store(int64(orderTTL + time.Second))
	if got := u.post("new-order", order); listed != maxOpenOrders || got.status != 201 {
		t.Errorf("%d orders are listed; after their expiration: %+v", listed, got)
	}
}

// modelRole decides which names a role allows, without the code of the PKI engine.
type modelRole struct {
	domain, network                 string
	bare, subdomains, wildcards, ip bool
}

func (r modelRole) allows(name string) bool {
	if ip := net.ParseIP(name); ip != nil {
		_, network, _ := net.ParseCIDR(r.network)
		return r.ip && network.Contains(ip)
	}
	labels, domain := strings.Split(strings.ToLower(name), "."), strings.Split(r.domain, ".")
	extra := len(labels) - len(domain)
	return extra >= 0 && slices.Equal(labels[extra:], domain) && (extra == 0 && r.bare || extra > 0 && r.subdomains) && (labels[0] != "*" || r.wildcards)
}

func TestNothingIsIssuedThatAModelRejects(t *testing.T) {
	t.Parallel()
	f, random := newFixture(t), rand.New(rand.NewPCG(testsize.Seed(t), 0))
	u, key, issued, rounds := f.user(web), newKey(), 0, testsize.Rounds(1000, 150)
	pick := func(all ...string) string { return all[random.IntN(len(all))] }
	often := func() bool { return random.IntN(4) > 0 }
	for range rounds {
		r := modelRole{pick("example.test", "a.example.test"), pick("127.0.0.0/8", "192.0.2.0/24"), often(), often(), often(), often()}
		f.write("roles/web", fmt.Sprintf(`{"key_type":"any","ttl":"1h","allowed_domains":%q,"allowed_ip_sans_cidr":%q,"allow_bare_domains":%t,"allow_subdomains":%t,"allow_wildcard_certificates":%t,"allow_ip_sans":%t}`,
			r.domain, r.network, r.bare, r.subdomains, r.wildcards, r.ip))
		name := func() string {
			if often() {
				return pick("", "x.", "X.y.", "*.", "xn--bcher-kva.") + r.domain
			}
			return pick("127.0.0.1", "127.0.0.1", "example.test", "evil"+r.domain, r.domain+".evil.test", r.domain+".", "x*."+r.domain, "*.*."+r.domain, "a,b."+r.domain, "test")
		}
		ordered := []string{name(), name()}[:1+random.IntN(2)]
		csr, honest := requestFor(ordered...), often()
		if !honest && often() {
			csr = requestFor(append([]string{name()}, ordered...)...)
		} else if !honest {
			csr.Subject.CommonName = name()
		}
		var chain []*x509.Certificate
		o, err := u.authorize(dns01, u.publish, ordered...)
		if err == nil {
			chain, err = u.finalize(o, csr, key)
		}
		if err != nil {
			if p, ok := err.(*client.Error); !ok || p.StatusCode != 400 {
				t.Fatalf("%+v, %q: %v", r, ordered, err)
			}
			continue
		}
		issued++
		names := append(strings.Fields(chain[0].Subject.CommonName), chain[0].DNSNames...)
		for _, ip := range chain[0].IPAddresses {
			names = append(names, ip.String())
		}
		for _, name := range names {
			if !r.allows(name) || !slices.ContainsFunc(ordered, func(o string) bool { return strings.EqualFold(o, name) }) {
				t.Errorf("%+v has issued %q for the order %q", r, name, ordered)
			}
		}
	}
	if t.Logf("%d of %d orders were issued", issued, rounds); issued < rounds/10 || issued > rounds*9/10 {
		t.Error("the generated orders are one-sided")
	}
}
