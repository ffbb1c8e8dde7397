package scenarios_test

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestShareAllowsOneReadAndNoMore(t *testing.T) {
	t.Parallel()
	c := scenario.NewColleagues(t)
	if c.CanRead(c.Bob, "app/db") {
		t.Fatal("it is read before it is shared")
	}
	c.Share()
	other, _ := c.Login("staff", `{"name": "eve"}`)
	if c.CanRead(other, "app/db") || c.CanRead(c.Bob, "app/db/below") {
		t.Error("the share reaches another person or secret")
	}
	for verb, path := range map[engine.Verb]string{engine.Write: "secret/data/app/db", engine.Delete: "secret/data/app/db", engine.Read: "secret/metadata/app/db"} {
		if _, err := c.As(c.Bob, verb, path, "{}"); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s: %v", verb, path, err)
		}
	}
	if _, err := c.As(c.Bob, engine.Read, "sys/internal/ui/mounts/secret/app/db", ""); err != nil {
		t.Errorf("what 'vault kv get' asks first: %v", err)
	}
	c.Policy("passes-on", `path "sys/sharing/*" { capabilities = ["update"] }`)
	c.Op(engine.Write, "identity/entity/id/"+c.BobEntity, `{"policies": ["passes-on"]}`)
	if _, err := c.As(c.Bob, engine.Write, "sys/sharing/secret/app/db", `{"with": "eve"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("the receiver shares it further: %v", err)
	}
}

func TestShareEnds(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*scenario.Colleagues){
		"in time":      func(c *scenario.Colleagues) { c.Advance(10 * time.Minute) },
		"when revoked": func(c *scenario.Colleagues) { c.Op(engine.Delete, "sys/sharing/secret/app/db", `{"with": "bob"}`) },
		"with the token": func(c *scenario.Colleagues) {
			c.Op(engine.Write, "auth/token/revoke", fmt.Sprintf(`{"token": %q}`, c.Ann))
		},
		"with a disabled ann": func(c *scenario.Colleagues) {
			c.Op(engine.Write, "identity/entity/id/"+c.AnnEntity, `{"disabled": true}`)
		},
		"with the right": func(c *scenario.Colleagues) {
			c.Policy("giver", strings.Replace(scenario.GiverRules, "app/*", "web/*", 1))
		},
		"with that of sharing": func(c *scenario.Colleagues) {
			c.Policy("giver", strings.Replace(scenario.GiverRules, `"update", `, "", 1))
		},
		"by a deny for bob": func(c *scenario.Colleagues) {
			c.Policy("never", `path "secret/data/*" { capabilities = ["deny"] }`)
			c.Op(engine.Write, "identity/entity/id/"+c.BobEntity, `{"policies": ["never"]}`)
		},
		"by the environment": func(c *scenario.Colleagues) {
			c.Policy("giver", `environment = "dev"`+scenario.GiverRules)
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := scenario.NewColleagues(t)
			c.Share()
			if end(c); c.CanRead(c.Bob, "app/db") {
				t.Error("the secret is still read")
			}
		})
	}
}

// The certificate that a token is bound to was looked at in the giver's own calls alone.
func TestShareEndsWithTheCertificateOfABoundToken(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*scenario.Colleagues, string){
		"revoked": func(c *scenario.Colleagues, serial string) { c.Op(engine.Delete, "sys/certificates/"+serial, "") },
		"expired": func(c *scenario.Colleagues, _ string) { c.Advance(2 * time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			c := scenario.NewColleagues(t)
			issued := c.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
				Name: "carol", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t), Policies: []string{"default"}, TtlSeconds: 3600,
			}).(*conclavev1.IssueCertificateResponse)
			sum := sha256.Sum256(issued.Certificate)
			r := c.Request(engine.Write, "sys/sharing/secret/app/db", &conclavev1.ShareSecretRequest{With: "bob", TtlSeconds: 24 * 3600})
			r.Token = c.Token(&conclavev1.CreateTokenRequest{Policies: []string{"giver"}, CertificateSha256: sum[:]}).Token
			r.Certificate = scenario.Certificate(t, issued.Certificate)
			out, err := c.Do(r)
			if err != nil || !c.CanRead(c.Bob, "app/db") {
				t.Fatalf("it is not shared: %v", err)
			}
			if until := out.(*conclavev1.SharedSecret).Expires.AsTime(); until.After(r.Certificate.NotAfter) {
				t.Errorf("it is shared until %s", until)
			}
			if end(c, ca.Serial(r.Certificate)); c.CanRead(c.Bob, "app/db") {
				t.Error("the secret is still read")
			}
		})
	}
}

func TestShareIsRefused(t *testing.T) {
	t.Parallel()
	c := scenario.NewColleagues(t)
	c.Login("robots", `{"name": "twin"}`)
	c.Login("staff", `{"name": "twin"}`)
	batch := c.Token(&conclavev1.CreateTokenRequest{Policies: []string{"giver"}, Type: "batch"}).Token
	for _, x := range []struct{ token, path, input, says string }{
		{c.Bob, "secret/app/db", `{"with": "ann"}`, "sys/sharing"},
		{c.Ann, "secret/ops/root", `{"with": "bob"}`, "read capability on secret/data/ops/root"},
		{c.Ann, "secret/ops/none", `{"with": "bob"}`, "read capability on secret/data/ops/none"},
		{c.Ann, "secret/app/none", `{"with": "bob"}`, "no secret"},
		{c.Ann, "sys/mounts", `{"with": "bob"}`, "KV mount"},
		{c.Ann, "secret/app/db", `{"with": "nobody"}`, "unknown recipient"},
		{c.Ann, "secret/app/db", `{"with": "twin"}`, "user of auth/robots"},
		{c.Ann, "secret/app/db", `{}`, "missing with"},
		{c.Ann, "secret/app/db", `{"with": "bob", "ttl": "744h"}`, "at most 30d"},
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

// A share allowed every version, with the fields that were removed before it.
func TestShareAllowsOnlyTheCurrentVersion(t *testing.T) {
	t.Parallel()
	const path = "secret/data/app/db"
	c := scenario.NewColleagues(t)
	c.Must(engine.Write, path, scenario.Put("app/db", "second"))
	c.Share()
	read := func(token string, in proto.Message) error {
		r := c.Request(engine.Read, path, in)
		r.Token, r.Certificate = token, nil
		_, err := c.Do(r)
		return err
	}
	first := c.Must(engine.Read, path, &conclavev1.StagedGetRequest{Stage: "AWSPREVIOUS"}).(*conclavev1.StagedSecret).Versions[0].Id
	for in, allowed := range map[proto.Message]bool{
		&conclavev1.GetRequest{Version: 2}:                         true,
		&conclavev1.GetRequest{Stage: "current"}:                   true,
		&conclavev1.CallRequest{Input: []byte(`{"version": "0"}`)}: true,
		&conclavev1.StagedGetRequest{Stage: "AWSCURRENT"}:          true,
		&conclavev1.GetRequest{Version: 1}:                         false,
		&conclavev1.GetRequest{Stage: "previous"}:                  false,
		&conclavev1.CallRequest{Input: []byte(`{"version": "1"}`)}: false,
		&conclavev1.StagedGetRequest{Stage: "AWSPREVIOUS"}:         false,
		&conclavev1.StagedGetRequest{VersionId: first}:             false,
	} {
		if err := read(c.Ann, in); err != nil {
			t.Errorf("the giver's %T %[1]v: %v", in, err)
		}
		if err := read(c.Bob, in); allowed != (err == nil) || !allowed && !strings.Contains(fmt.Sprint(err), "only the current version") {
			t.Errorf("%T %[1]v: %v", in, err)
		}
	}
}

// A revocation with a mistyped recipient or path reported success, and left the share.
func TestRevokingAMissingShareFails(t *testing.T) {
	t.Parallel()
	c := scenario.NewColleagues(t)
	c.Share()
	c.Rejects(engine.Delete, "sys/sharing/secret/app/db", `{"with": "bbo"}`, "nothing was revoked")
	c.Rejects(engine.Delete, "sys/sharing/secret/app/bd", `{"with": "bob"}`, "nothing was revoked")
}
