package core_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const giverRules = `
path "secret/data/app/*" { capabilities = ["read"] }
path "sys/sharing/*"     { capabilities = ["update", "delete", "list"] }`

// colleagues are ann, who may read and share secret/app/*, and bob, who may not.
type colleagues struct {
	*scenario.Stage
	ann, bob, annEntity, bobEntity string
}

func newColleagues(t *testing.T) *colleagues {
	c := &colleagues{Stage: people(t)}
	c.Policy("giver", giverRules)
	for _, path := range []string{"app/db", "app/db/below", "ops/root"} {
		c.Must(engine.Write, "secret/data/"+path, scenario.Put(path, "v"))
	}
	c.ann, c.annEntity = c.Login("staff", `{"name": "ann", "policies": ["giver"]}`)
	c.bob, c.bobEntity = c.Login("staff", `{"name": "bob"}`)
	return c
}

func (c *colleagues) share() {
	c.Helper()
	if _, err := c.As(c.ann, engine.Write, "sys/sharing/secret/app/db", `{"with": "Bob", "ttl": "10m"}`); err != nil {
		c.Fatal(fault.Detail(err))
	}
	if !c.CanRead(c.bob, "app/db") {
		c.Fatal("the receiver cannot read the secret")
	}
}

func TestShareAllowsOneReadAndNoMore(t *testing.T) {
	t.Parallel()
	c := newColleagues(t)
	if c.CanRead(c.bob, "app/db") {
		t.Fatal("it is read before it is shared")
	}
	c.share()
	other, _ := c.Login("staff", `{"name": "eve"}`)
	if c.CanRead(other, "app/db") || c.CanRead(c.bob, "app/db/below") {
		t.Error("the share reaches another person or secret")
	}
	for verb, path := range map[engine.Verb]string{engine.Write: "secret/data/app/db", engine.Delete: "secret/data/app/db", engine.Read: "secret/metadata/app/db"} {
		if _, err := c.As(c.bob, verb, path, "{}"); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", verb, path, err)
		}
	}
	if _, err := c.As(c.bob, engine.Read, "sys/internal/ui/mounts/secret/app/db", ""); err != nil {
		t.Errorf("what 'vault kv get' asks first: %v", err)
	}
	c.Policy("passes-on", `path "sys/sharing/*" { capabilities = ["update"] }`)
	c.Op(engine.Write, "identity/entity/id/"+c.bobEntity, `{"policies": ["passes-on"]}`)
	if _, err := c.As(c.bob, engine.Write, "sys/sharing/secret/app/db", `{"with": "eve"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("the receiver shares it further: %v", err)
	}
}

func TestShareEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*colleagues){
		"in time":              func(c *colleagues) { c.Advance(10 * time.Minute) },
		"when revoked":         func(c *colleagues) { c.Op(engine.Delete, "sys/sharing/secret/app/db", `{"with": "bob"}`) },
		"with the token":       func(c *colleagues) { c.Op(engine.Write, "auth/token/revoke", fmt.Sprintf(`{"token": %q}`, c.ann)) },
		"with a disabled ann":  func(c *colleagues) { c.Op(engine.Write, "identity/entity/id/"+c.annEntity, `{"disabled": true}`) },
		"with the right":       func(c *colleagues) { c.Policy("giver", strings.Replace(giverRules, "app/*", "web/*", 1)) },
		"with that of sharing": func(c *colleagues) { c.Policy("giver", strings.Replace(giverRules, `"update", `, "", 1)) },
		"by a deny for bob": func(c *colleagues) {
			c.Policy("never", `path "secret/data/*" { capabilities = ["deny"] }`)
			c.Op(engine.Write, "identity/entity/id/"+c.bobEntity, `{"policies": ["never"]}`)
		},
		"by the environment": func(c *colleagues) {
			c.Policy("giver", `environment = "dev"`+giverRules)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := newColleagues(t)
			c.share()
			if end(c); c.CanRead(c.bob, "app/db") {
				t.Error("the secret is still read")
			}
		})
	}
}

// The certificate that a token is bound to was looked at in the giver's own calls alone.
func TestShareEndsWithTheCertificateOfABoundToken(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*colleagues, string){
		"revoked": func(c *colleagues, serial string) { c.Op(engine.Delete, "sys/certificates/"+serial, "") },
		"expired": func(c *colleagues, _ string) { c.Advance(2 * time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			c := newColleagues(t)
			issued := c.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
				Name: "carol", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t), Policies: []string{"default"}, TtlSeconds: 3600,
			}).(*conclavev1.IssueCertificateResponse)
			sum := sha256.Sum256(issued.Certificate)
			r := c.Request(engine.Write, "sys/sharing/secret/app/db", &conclavev1.ShareSecretRequest{With: "bob", TtlSeconds: 24 * 3600})
			r.Token = c.Token(&conclavev1.CreateTokenRequest{Policies: []string{"giver"}, CertificateSha256: sum[:]}).Token
			r.Certificate = scenario.Certificate(t, issued.Certificate)
			out, err := c.Do(r)
			if err != nil || !c.CanRead(c.bob, "app/db") {
				t.Fatalf("it is not shared: %v", err)
			}
			if until := out.(*conclavev1.SharedSecret).Expires.AsTime(); until.After(r.Certificate.NotAfter) {
				t.Errorf("it is shared until %s", until)
			}
			if end(c, ca.Serial(r.Certificate)); c.CanRead(c.bob, "app/db") {
				t.Error("the secret is still read")
			}
		})
	}
}

func TestShareIsRefused(t *testing.T) {
	t.Parallel()
	c := newColleagues(t)
	c.Login("robots", `{"name": "twin"}`)
	c.Login("staff", `{"name": "twin"}`)
	batch := c.Token(&conclavev1.CreateTokenRequest{Policies: []string{"giver"}, Type: "batch"}).Token
	for _, x := range []struct{ token, path, input, says string }{
		{c.bob, "secret/app/db", `{"with": "ann"}`, "sys/sharing"},
		{c.ann, "secret/ops/root", `{"with": "bob"}`, "read capability on secret/data/ops/root"},
		{c.ann, "secret/ops/none", `{"with": "bob"}`, "read capability on secret/data/ops/none"},
		{c.ann, "secret/app/none", `{"with": "bob"}`, "no secret"},
		{c.ann, "sys/mounts", `{"with": "bob"}`, "KV mount"},
		{c.ann, "secret/app/db", `{"with": "nobody"}`, "unknown recipient"},
		{c.ann, "secret/app/db", `{"with": "twin"}`, "user of auth/robots"},
		{c.ann, "secret/app/db", `{}`, "missing with"},
		{c.ann, "secret/app/db", `{"with": "bob", "ttl": "744h"}`, "at most 30d"},
		{batch, "secret/app/db", `{"with": "bob"}`, "service token"},
	} {
		before := c.Node.Index()
		if _, err := c.As(x.token, engine.Write, "sys/sharing/"+x.path, x.input); err == nil || !strings.Contains(err.Error(), x.says) || c.Node.Index() != before {
			t.Errorf("%s %s: %v", x.path, x.input, err)
		}
	}
}

func TestShareWithCertificateOnUnversionedMount(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/mounts/old", `{"type": "kv", "options": {"version": "1"}}`)
	s.Op(engine.Write, "old/db", `{"password": "p"}`)
	issued := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "carol", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t), Policies: []string{"default"},
	}).(*conclavev1.IssueCertificateResponse)
	read := func() error {
		r := s.Request(engine.Read, "old/db", new(conclavev1.CallRequest))
		r.Certificate = scenario.Certificate(t, issued.Certificate)
		_, err := s.Do(r)
		return err
	}
	if err := read(); !fault.Is(err, fault.Denied) {
		t.Fatal(err)
	}
	s.Op(engine.Write, "sys/sharing/old/db", `{"with": "carol"}`)
	if err := read(); err != nil {
		t.Fatal(err)
	}
}
