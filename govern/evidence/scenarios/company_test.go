package scenarios_test

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/audit/sink/sinktest"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/drill"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/drilltime"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

func init() { drilltime.Allowance = testsize.Allowance }

// actor is a caller of a running cluster.
type actor struct {
	*testing.T
	*client.Client
}

func (a actor) call(verb, at, input string, args ...any) (out map[string]any) {
	a.Helper()
	text, err := a.Call(a.Context(), verb, at, json.RawMessage(fmt.Sprintf(input, args...)))
	if err == nil && len(text) > 0 {
		err = json.Unmarshal(text, &out)
	}
	if err != nil {
		a.Fatalf("%s %s: %v", verb, at, err)
	}
	return out
}

func (a actor) write(at, input string, args ...any) map[string]any {
	a.Helper()
	return a.call("write", at, input, args...)
}

func readInto[M proto.Message](a actor, at string, m M) M {
	return must(m, protojson.Unmarshal(must(a.Call(a.Context(), "read", at, nil)), m))
}

func inDays(days int) string { return evidencepack.Stamp(time.Now().AddDate(0, 0, days)) }

// company is a cluster of three nodes without a violation.
type company struct {
	actor
	cluster           *devcluster.Cluster
	alice, bob, carol actor
	keys, snapshots   string
	// values are the secrets that no pack may have.
	values []string
}

func newCompany(t *testing.T) *company {
	c := &company{snapshots: t.TempDir(), cluster: clienttest.Start(t, 3)}
	c.actor = actor{t, clienttest.Connect(t, c.cluster.Config)}
	c.alice, c.bob, c.carol = c.person("alice"), c.person("bob"), c.person("carol")
	c.keys, c.values = readInto(c.actor, "sys/audit-key", new(conclavev1.AuditKeys)).Keys, []string{c.cluster.RootToken}
	c.write("sys/evidence/frameworks/all", "%s", frameworkWith(`{"min_security_bits": 128, "reject_exportable_keys": true}`))
	c.write("auth/token/revoke", `{"token": %q}`, c.cluster.RootToken)
	for _, share := range c.cluster.Shares {
		c.values = append(c.values, string(share))
		c.write("sys/share/verify", `{"share": %s}`, must(json.Marshal(share)))
	}
	c.write("sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "carol"}], "threshold": 2}`)
	if r := must(drill.Run(t.Context(), c.cluster.Config)).Report; !r.Passed {
		t.Fatalf("the drill has failed: %v", r.Checks)
	}
	c.addSecrets()
	c.addSink("siem")
	c.write("sys/snapshots/schedule", `{"directory": %q, "interval": "1d", "keep": 7}`, c.snapshots)
	status := must(c.Sys().Status(t.Context(), new(conclavev1.StatusRequest)))
	c.write("sys/evidence/rehearsals", `{"snapshot": "monday.archive", "cluster_id": %q, "records": 12, "restore_seconds": 2}`, status.ClusterId)
	c.write("sys/findings/sources/shop", `{"owner": "shop"}`)
	c.report()
	c.acceptOperators()
	c.reviewAccess("shop")
	return c
}

func (c *company) person(name string) actor {
	c.write("identity/entity", `{"name": %q}`, name)
	key, config := must(ca.NewKey()), c.cluster.Config
	issued := must(c.Sys().IssueCertificate(c.Context(), &conclavev1.IssueCertificateRequest{
		Name: name, Entity: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: must(ca.Request(key)),
	}))
	config.Certificate = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: issued.Certificate})
	config.Key = pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))})
	return actor{c.T, clienttest.Connect(c.T, config)}
}

// holderOf returns a token with one policy, and its accessor.
func (c *company) holderOf(name, text string) (actor, string) {
	c.write("sys/policies/acl/"+name, `{"policy": %q}`, text)
	issued, config := must(c.Auth().CreateToken(c.Context(), &conclavev1.CreateTokenRequest{Policies: []string{name}})), c.cluster.Config
	config.Certificate, config.Key, config.Token = nil, nil, issued.Token
	c.values = append(c.values, issued.Token)
	return actor{c.T, clienttest.Connect(c.T, config)}, issued.Accessor
}

func (c *company) newValue() string {
	c.values = append(c.values, rand.Text())
	return c.values[len(c.values)-1]
}

func (c *company) newPassword() string {
	c.values = append(c.values, randpass.New())
	return c.values[len(c.values)-1]
}

// put writes a secret that passes all checks, unless a change says otherwise. It returns the value.
func (c *company) put(name string, changes ...func(*conclavev1.PutRequest)) string {
	value := c.newValue()
	r := &conclavev1.PutRequest{
		Mount: "secret", Path: name, Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: fmt.Appendf(nil, `{"password": %q}`, value)}},
		Metadata: &conclavev1.Metadata{Class: new(conclavev1.Class_CLASS_PASSWORD), Owner: new("shop"), Environment: new("prod")},
	}
	for _, change := range changes {
		change(r)
	}
	must(conclavev1.NewKVClient(c.Conn()).Put(c.Context(), r))
	return value
}

func (c *company) mount(kind string) {
	c.write("sys/mounts/"+kind, `{"type": %q}`, kind)
	c.write("sys/labels/"+kind, `{"owner": "shop", "environment": "prod"}`)
}

func (c *company) addSecrets() {
	c.write("sys/rotation/policies/apps", `{"path": "secret/app/*", "max_age": "90d"}`)
	c.put("app/db")
	c.put("app/test", func(r *conclavev1.PutRequest) { r.Metadata.Environment = new("dev") })
	c.write("sys/copies/imported", `{"store": "aws", "location": "eu-west-1", "originals": [{"path": "secret/app/db", "name": "shop/db"}]}`)
	c.mount("transit")
	c.write("transit/keys/orders", `{"auto_rotate_period": "365d"}`)
	c.write("sys/auth/userpass", `{"type": "userpass"}`)
	c.write("auth/userpass/users/dana", `{"password": %q}`, c.newPassword())
	dana := c.write("identity/entity", `{"name": "dana"}`)["id"]
	c.write("identity/entity-alias", `{"name": "dana", "canonical_id": %q, "mount_accessor": %q}`, dana, c.call("read", "sys/auth/userpass", `{}`)["accessor"])
	c.write("identity/mfa/login-enforcement/dana", `{"mfa_method_ids": [%q], "identity_entity_ids": [%q]}`,
		c.write("identity/mfa/method/totp", `{"issuer": "staff"}`)["method_id"], dana)
	c.write("sys/namespaces/closed-early", `{}`)
	c.call("delete", "sys/namespaces/closed-early", `{}`)
}

func (c *company) addSink(name string) *sinktest.Receiver {
	r := sinktest.Start(c.T, "http")
	c.values = append(c.values, r.Settings.Token)
	c.write("sys/audit-sinks/"+name, "%s", must(protojson.MarshalOptions{UseProtoNames: true}.Marshal(r.Settings)))
	return r
}

// report files a scan that has found values, and returns the IDs of the findings.
func (c *company) report(values ...string) []string {
	r := &conclavev1.FindingReport{Kind: "files", Paths: []string{"."}, Complete: true}
	for i, value := range values {
		digest := fingerprint.Digest([]byte(value))
		r.Findings = append(r.Findings, &conclavev1.ReportedFinding{
			Place: &conclavev1.FindingPlace{Path: "deploy/.env", Line: uint32(i + 1), Rule: "test"}, Class: "password", Digest: digest[:],
		})
	}
	ids := must(make([]string, len(values)), c.Findings().Report(c.Context(), "shop", r))
	testwait.Eventually(c.T, func() error {
		for _, f := range must(c.Findings().List(c.Context(), nil)).Findings {
			if f.State != "open" {
				ids[f.Place.Line-1] = f.Id
			}
		}
		if slices.Contains(ids, "") {
			return errors.New("the findings are not compared yet")
		}
		return nil
	})
	return ids
}

// acceptOperators gives each operator an exception, because operators reach all environments.
func (c *company) acceptOperators() {
	for _, crossing := range readInto(c.actor, "sys/access/crossings", new(conclavev1.AccessCrossings)).Crossings {
		requester, approver := c.alice, c.bob
		if strings.HasSuffix(crossing.Identity, ":bob") {
			requester, approver = approver, requester
		}
		e := requester.write("sys/access/exceptions", `{"identity": %q, "environments": ["dev", "prod"], "reason": "operates the cluster",
			"expires": %q, "approvers": ["alice", "bob"]}`, crossing.Identity, inDays(90))
		approver.write(fmt.Sprint("sys/access/exceptions/", e["id"], "/approve"), `{}`)
	}
}

func (c *company) reviewAccess(owner string) {
	at := fmt.Sprint("sys/access/reviews/", c.carol.write("sys/access/reviews", `{"owner": %q, "reviewers": ["alice", "bob"]}`, owner)["id"])
	for _, g := range readInto(c.bob, at, new(conclavev1.AccessReview)).Grants {
		reviewer := c.bob
		if strings.HasSuffix(g.Identity, ":bob") {
			reviewer = c.alice
		}
		reviewer.write(at+"/decide", `{"keep": [%q]}`, g.Id)
	}
	c.bob.write(at+"/sign-off", `{"version": %d}`, readInto(c.bob, at, new(conclavev1.AccessReview)).Version)
}

func (c *company) packBy(author actor, name string) *pack {
	request := &conclavev1.CreateEvidenceRequest{Framework: name, Since: timestamppb.New(time.Now().AddDate(0, 0, -30))}
	p := must(author.Evidence().Create(c.Context(), request))
	return open(p, must(c.Evidence().Download(c.Context(), p)), c.keys)
}

// awaitPack waits for a pack with exactly these violations, and otherwise no evidence for exactly
// these items. Sinks, snapshots and scans work in the background.
func (c *company) awaitPack(author actor, violations, withoutEvidence []string) (p *pack) {
	c.Helper()
	testwait.Eventually(c.T, func() error {
		p = c.packBy(author, "all")
		if !slices.Equal(p.violations(), violations) || !slices.Equal(p.with(evidencepack.NoEvidence), withoutEvidence) {
			return fmt.Errorf("want the violations %q and no evidence for %q, got %s", violations, withoutEvidence, p)
		}
		return nil
	})
	return p
}
