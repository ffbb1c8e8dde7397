package acme

import (
	"crypto/x509"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	client "golang.org/x/crypto/acme"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The tests of the PKI engine cover its own routes, so the random calls go to those of ACME.
func TestConformance(t *testing.T) {
	t.Parallel()
	e := Extend(pki.Engine())
	e.Routes = slices.DeleteFunc(e.Routes, func(r engine.Route) bool {
		return !strings.Contains(r.Pattern, "acme") && !strings.HasPrefix(r.Pattern, "eab") && r.Pattern != "config/cluster"
	})
	enginetest.Run(t, e,
		enginetest.Example{Verb: engine.Write, Path: "config/cluster", Input: &conclavev1.PKIClusterConfig{Path: mountURL}},
		enginetest.Example{Verb: engine.Write, Path: "config/acme", Input: &conclavev1.ACMEConfig{Enabled: true}},
	)
}

func TestEachChallengeAndDirectoryIssues(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("config/acme", `{"default_directory_policy":"role:web","max_ttl":"2h"}`)
	for i, c := range []struct {
		prefix, kind string
		names        []string
	}{
		{web, http01, []string{"b.example.test", "a.example.test", "127.0.0.1"}},
		{"acme/", dns01, []string{"*.w.example.test", "w.example.test"}},
		{"issuer/root/acme/", tlsALPN01, []string{"c.example.test", "127.0.0.1"}},
		{"issuer/root/" + web, http01, []string{"127.0.0.1"}},
	} {
		key, u := newKey(), f.user(c.prefix)
		chain := u.obtain(c.kind, key, c.names...)
		leaf, roots := chain[0], x509.NewCertPool()
		roots.AddCert(chain[len(chain)-1])
		for _, name := range c.names {
			if _, err := leaf.Verify(x509.VerifyOptions{DNSName: strings.Replace(name, "*", "x", 1), Roots: roots, CurrentTime: f.Now()}); err != nil {
				t.Errorf("%s: %v", name, err)
			}
		}
		if !key.PublicKey.Equal(leaf.PublicKey) || !slices.Equal(leaf.ExtKeyUsage, []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}) ||
			!leaf.NotAfter.Equal(f.Now().Add(2*time.Hour)) || !slices.Equal(leaf.DNSNames, requestFor(c.names...).DNSNames) {
			t.Errorf("certificate %d has the usages %v and the names %v, and expires at %v", i, leaf.ExtKeyUsage, leaf.DNSNames, leaf.NotAfter)
		}
	}
	f.elapsed.Store(int64(2*orderTTL + time.Second))
	f.Expire()
	for path := range f.State.Records() {
		if strings.HasPrefix(path, ordersPrefix) {
			t.Errorf("%q is still stored", path)
		}
	}
}

func TestCertificatesAreStoredWithTheirHolder(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("roles/unstored", `{"allow_any_name":true,"key_type":"any","no_store":true,"ttl":"1h"}`)
	f.write("config/acme", `{"allow_role_ext_key_usage":true}`)
	f.From.Identity = &enginetest.Caller{Is: engine.Holder{Kind: "token", ID: "accessor", Entity: "ada"}}
	binding := f.binding("roles/unstored/acme/")
	f.From.Identity = nil
	u := f.unregistered("roles/unstored/acme/")
	f.expect("register", u.register(binding), "")
	leaf := u.obtain(dns01, newKey(), "a.test")[0]
	record, found, err := pki.LoadCertificate(f.State.Begin(), pki.Serial(leaf.SerialNumber))
	if h := engine.DecodeHolder(record.GetHolder()); err != nil || !found || h.Entity != "ada" || h.Kind != holderKind || string(u.KID) != u.base+"account/"+h.ID {
		t.Errorf("the holder is %+v (error: %v)", h, err)
	}
	if !slices.Contains(leaf.ExtKeyUsage, x509.ExtKeyUsageClientAuth) {
		t.Error("the certificate lacks the usages of the role")
	}
}

func TestDirectoriesFollowTheConfiguration(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("roles/other", `{"allow_any_name":true}`)
	f.write("root/generate/internal", `{"common_name":"Second Root","key_type":"ec","issuer_name":"second"}`)
	for _, c := range []struct {
		config, prefix string
		status         int
	}{
		{`{}`, "acme/", 403},
		{`{}`, "roles/unknown/acme/", 404},
		{`{}`, "issuer/unknown/" + web, 404},
		{`{"default_directory_policy":"sign-verbatim"}`, "acme/", 200},
		{`{"allowed_roles":"web"}`, "roles/other/acme/", 403},
		{`{"allowed_issuers":"second"}`, "issuer/root/" + web, 403},
		{`{}`, "issuer/second/" + web, 200},
		{`{"enabled":false}`, "issuer/second/" + web, 404},
	} {
		f.write("config/acme", c.config)
		if got := f.unregistered(c.prefix).send(http.MethodGet, "directory", ""); got.status != c.status {
			t.Errorf("%s after %s: %+v", c.prefix, c.config, got)
		}
	}
	for _, config := range []string{
		`{"eab_policy":"never"}`, `{"default_directory_policy":"role:other"}`, `{"default_directory_policy":"external-policy"}`, `{"allowed_roles":""}`,
		`{"dns_resolver":"dns.test:53"}`, `{"challenge_excluded_ip_ranges":"x"}`, `{"enabled":true,"allowed_roles":"web,typo"}`,
	} {
		if _, err := f.try(engine.Write, "config/acme", config); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", config, err)
		}
	}
	f.Options.Tenant = true
	if _, err := f.try(engine.Write, "config/acme", `{}`); !fault.Is(err, fault.Denied) {
		t.Errorf("a namespace can reach loopback: %v", err)
	}
}

func TestBindingKeys(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("roles/other", `{"allow_any_name":true}`)
	good, deleted := f.binding(web), f.binding(web)
	if _, err := f.try(engine.Delete, "eab/"+deleted.KID, "{}"); err != nil {
		t.Fatal(err)
	}
	if list := must(f.try(engine.List, "eab", "{}")).(*conclavev1.ACMEBindingList); !slices.Equal(list.Keys, []string{good.KID}) {
		t.Errorf("the keys are %v", list)
	}
	f.expect("no key", f.unregistered(web).register(nil), "externalAccountRequired")
	f.expect("a deleted key", f.unregistered(web).register(deleted), "unauthorized")
	f.expect("a wrong key", f.unregistered(web).register(&client.ExternalAccountBinding{KID: good.KID, Key: deleted.Key}), "unauthorized")
	f.expect("another directory", f.unregistered("roles/other/acme/").register(good), "unauthorized")
	u := f.unregistered(web)
	f.expect("the key", u.register(good), "")
	f.expect("the key again", f.unregistered(web).register(good), "unauthorized")
	if err := u.register(good); err != client.ErrAccountAlreadyExists {
		t.Errorf("registering again: %v", err)
	}
	u.base = mountURL + "/roles/other/acme/"
	u.KID = client.KeyID(strings.Replace(string(u.KID), "/web/", "/other/", 1))
	if got := u.post("orders", ""); got.kind() != "accountDoesNotExist" {
		t.Errorf("the account works in another directory: %+v", got)
	}

	f.write("config/acme", `{"eab_policy":"not-required"}`)
	unbound := f.unregistered(web)
	f.expect("no key where none is required", unbound.register(nil), "")
	for policy, want := range map[string]string{eabNewAccounts: "", eabAlways: "externalAccountRequired"} {
		f.write("config/acme", `{"eab_policy":"`+policy+`"}`)
		if got := unbound.post("orders", ""); got.kind() != want {
			t.Errorf("%s: %+v", policy, got)
		}
	}
}

func TestAccountLifecycle(t *testing.T) {
	t.Parallel()
	f, ctx := newFixture(t), t.Context()
	u, other := f.user(web), f.user(web)
	if a, err := u.UpdateReg(ctx, &client.Account{Contact: []string{"mailto:ops@example.test"}}); err != nil || len(a.Contact) != 1 {
		t.Errorf("got %v, %v", a, err)
	}
	_, err := u.UpdateReg(ctx, &client.Account{Contact: []string{"tel:1"}})
	f.expect("a phone number", err, "unsupportedContact")

	old := f.unregistered(web)
	old.Key, old.KID = u.Key, u.KID
	if err := u.AccountKeyRollover(ctx, other.Key); err == nil || err.(*client.Error).StatusCode != http.StatusConflict {
		t.Errorf("a change to the key of another account: %v", err)
	}
	f.expect("key change", u.AccountKeyRollover(ctx, newKey()), "")
	if a, err := u.GetReg(ctx, ""); err != nil || a.URI != string(old.KID) {
		t.Errorf("the new key finds %v, %v", a, err)
	}
	if _, err := old.GetReg(ctx, ""); err != client.ErrNoAccount || old.post("orders", "").status != http.StatusBadRequest {
		t.Errorf("the old key still works: %v", err)
	}
	u.obtain(http01, newKey(), "a.example.test")

	managed := "acme/mgmt/account/keyid/" + strings.TrimPrefix(string(u.KID), u.base+"account/")
	for _, c := range [][2]string{{statusRevoked, "unauthorized"}, {statusValid, ""}} {
		f.write(managed, `{"status":"`+c[0]+`"}`)
		if got := u.post("orders", ""); got.kind() != c[1] {
			t.Errorf("%s: %+v", c[0], got)
		}
	}
	f.expect("deactivation", u.DeactivateReg(ctx), "")
	if _, err := f.try(engine.Write, managed, `{"status":"valid"}`); err == nil || u.post("orders", "").kind() != "unauthorized" {
		t.Errorf("a deactivated account works, or can be reinstated: %v", err)
	}
}

func TestRevocationAndRenewalInformation(t *testing.T) {
	t.Parallel()
	f, ctx := newFixture(t), t.Context()
	u, other, key := f.user(web), f.user(web), newKey()
	window := func(c *x509.Certificate) (start time.Time) {
		serial := append([]byte{0}, c.SerialNumber.Bytes()...)
		got := u.send(http.MethodGet, "renewal-info/"+b64.EncodeToString(c.AuthorityKeyId)+"."+b64.EncodeToString(serial), "")
		if got.status != http.StatusOK || got.header.Get("Retry-After") == "" {
			t.Fatalf("%+v", got)
		}
		return must(time.Parse(time.RFC3339, got.body["suggestedWindow"].(map[string]any)["start"].(string)))
	}
	for by, revoke := range map[string]func(der []byte) error{
		"account": func(der []byte) error { return u.RevokeCert(ctx, nil, der, client.CRLReasonSuperseded) },
		"key":     func(der []byte) error { return other.RevokeCert(ctx, key, der, client.CRLReasonSuperseded) },
		"names": func(der []byte) error {
			must(other.authorize(dns01, other.publish, "names.example.test"))
			return other.RevokeCert(ctx, nil, der, client.CRLReasonSuperseded)
		},
	} {
		leaf := u.obtain(dns01, key, by+".example.test")[0]
		if left := leaf.NotAfter.Sub(window(leaf)).Round(time.Hour); left != 8*time.Hour {
			t.Errorf("the window starts %v before the expiration", left)
		}
		must(other.AuthorizeOrder(ctx, client.DomainIDs(by+".example.test")))
		f.expect("an account with a pending authorization", other.RevokeCert(ctx, nil, leaf.Raw, 0), "unauthorized")
		f.expect("another key", other.RevokeCert(ctx, newKey(), leaf.Raw, 0), "unauthorized")
		f.expect("a reason for CAs", u.RevokeCert(ctx, nil, leaf.Raw, client.CRLReasonCACompromise), "badRevocationReason")
		forger := newKey()
		forged := must(x509.CreateCertificate(nil, &x509.Certificate{SerialNumber: leaf.SerialNumber}, new(x509.Certificate), forger.Public(), forger))
		f.expect("a forged certificate with the serial", other.RevokeCert(ctx, forger, forged, 0), "malformed")

		f.expect(by, revoke(leaf.Raw), "")
		record, _, _ := pki.LoadCertificate(f.State.Begin(), pki.Serial(leaf.SerialNumber))
		if r, revoked, err := pki.LookupRevocation(f.State.Begin(), record.CaId, pki.Serial(leaf.SerialNumber)); !revoked || r.Reason != 4 || !window(leaf).Before(f.Now()) {
			t.Errorf("by %s: the revocation is %+v, and the window starts at %v (error: %v)", by, r, window(leaf), err)
		}
	}
	for id, want := range map[string]int{"AQ.AQ": 404, "AQ": 400, "!.AQ": 400} {
		if got := u.send(http.MethodGet, "renewal-info/"+id, ""); got.status != want {
			t.Errorf("%s: %+v", id, got)
		}
	}
	if got := u.post("new-order", `{"identifiers":[{"type":"dns","value":"a.example.test"}],"replaces":"AQ.AQ"}`); got.body["replaces"] != "AQ.AQ" {
		t.Errorf("%+v", got)
	}
}

// The chain had the new root before its cross-signed certificate, where OpenSSL stops.
func TestChainAfterARootRotation(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.write("issuer/default", `{"issuer_name":"old"}`)
	f.write("config/acme", `{"allowed_issuers":["old"]}`)
	f.write("issuer/old/rotation", `{}`)
	f.write("issuer/old/rotation/switch", `{}`)
	chain := f.user(web).obtain(dns01, newKey(), "a.example.test")
	if len(chain) != 2 || chain[1].CheckSignatureFrom(chain[1]) == nil || chain[0].CheckSignatureFrom(chain[1]) != nil {
		t.Errorf("got %d certificates, want the leaf and the cross-signed root", len(chain))
	}
}

func TestACompromisedKeyIsNotCertifiedAgain(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	u, key := f.user(web), newKey()
	f.expect("revoke", u.RevokeCert(t.Context(), nil, u.obtain(dns01, key, "a.example.test")[0].Raw, client.CRLReasonKeyCompromise), "")
	_, err := u.finalize(must(u.authorize(dns01, u.publish, "a.example.test")), requestFor("a.example.test"), key)
	f.expect("the same key", err, "badCSR")
}
