//go:build linux

package clienttest_test

import (
	"bufio"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testidp"
)

// call writes what an operator would with 'conclave write'.
func call(t *testing.T, c *client.Client, verb, path string, input any) {
	t.Helper()
	if _, err := c.Call(t.Context(), verb, path, input); err != nil {
		t.Fatalf("%s %s: %v", verb, path, err)
	}
}

type fields map[string]any

// svid is a workload's certificate as the SPIFFE library hands it over, which checks that it is
// one.
func svid(t *testing.T, authority *testca.Pair, id string) func() (certificate, key []byte, err error) {
	pair := authority.SPIFFE(id)
	s, err := x509svid.Parse([]byte(pair.PEM()), []byte(pair.KeyPEM()))
	if err != nil {
		t.Fatal(err)
	}
	bundle := x509bundle.New(spiffeid.RequireTrustDomainFromString(s.ID.TrustDomain().Name()))
	bundle.AddX509Authority(authority.Certificate)
	if _, _, err := x509svid.Verify(s.Certificates, bundle); err != nil {
		t.Fatal(err)
	}
	return s.Marshal
}

// A workload reads its secret in one call, by what it is: nothing is stored at its side, and no
// token is made. One of the development environment is denied what belongs to production, and the
// audit log tells why.
func TestWorkloadsNeedNoToken(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	for _, environment := range []string{"prod", "dev"} {
		if _, err := operator.KV("secret").Put(t.Context(), environment+"/billing", client.Bytes([]byte("for "+environment))); err != nil {
			t.Fatal(err)
		}
		call(t, operator, "write", "sys/policies/acl/"+environment, fields{"policy": `path "secret/data/` + environment + `/*" { capabilities = ["read"] }`})
	}
	authority, idp := testca.New(t, "prod.example"), testidp.New(t)
	call(t, operator, "write", "sys/auth/cert", fields{"type": "cert"})
	call(t, operator, "write", "sys/auth/jwt", fields{"type": "jwt"})
	call(t, operator, "write", "auth/jwt/config", fields{"jwks_url": idp.URL + "/keys", "bound_issuer": idp.URL, "allow_loopback": true})
	for _, environment := range []string{"prod", "dev"} {
		call(t, operator, "write", "auth/cert/certs/"+environment, fields{
			"certificate": authority.PEM(), "allowed_uri_sans": "spiffe://prod.example/" + environment + "/*", "token_policies": environment,
		})
		call(t, operator, "write", "auth/jwt/role/"+environment, fields{
			"role_type": "jwt", "user_claim": "sub", "bound_audiences": "conclave", "bound_claims": fields{"/kubernetes.io/namespace": environment},
			"token_policies": environment,
		})
	}

	projected := filepath.Join(t.TempDir(), "token")
	project := func(namespace string) {
		token := idp.Sign(fields{
			"sub": "system:serviceaccount:" + namespace + ":billing", "aud": []string{"conclave"}, "kubernetes.io": fields{"namespace": namespace},
		})
		if err := os.WriteFile(projected, []byte(token), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	stranger := client.Config{Cluster: cluster.Config.Cluster, CA: cluster.Config.CA}
	workloads := map[string]func(environment string) client.Config{
		"by certificate": func(environment string) client.Config {
			c := stranger
			c.Identity = svid(t, authority, "spiffe://prod.example/"+environment+"/billing")
			return c
		},
		"by projected token": func(environment string) client.Config {
			c := stranger
			project(environment)
			c.Method, c.Role, c.Proof = "auth/jwt", environment, client.ProofFile(projected)
			return c
		},
	}
	for name, workload := range workloads {
		for _, address := range cluster.Config.Addresses { // each node by itself
			config := workload("prod")
			config.Addresses = []string{address}
			s, err := clienttest.Connect(t, config).KV("secret").Get(t.Context(), "prod/billing")
			if err != nil || string(s.Bytes()) != "for prod" {
				t.Fatalf("%s at %s: %v, %v", name, address, s, err)
			}
		}
		config := workload("dev")
		config.Addresses = cluster.Config.Addresses
		dev := clienttest.Connect(t, config).KV("secret")
		if _, err := dev.Get(t.Context(), "dev/billing"); err != nil {
			t.Errorf("%s: its own secret: %v", name, err)
		}
		if s, err := dev.Get(t.Context(), "prod/billing"); !errors.Is(err, client.ErrDenied) {
			t.Errorf("%s: dev gets prod: %v, %v", name, s, err)
		}
	}
	denied := map[string]bool{}
	for _, r := range audited(t, cluster.Dir) {
		if r.Kind == "response" && r.Path == "secret/data/prod/billing" && r.Decision == "denied" && strings.Contains(r.Fields["reason"], "secret/data/prod/billing") {
			denied[r.Method+" "+r.Caller] = true
		}
	}
	for _, who := range []string{"cert spiffe://prod.example/dev/billing", "jwt system:serviceaccount:dev:billing"} {
		if !denied[who] {
			t.Errorf("audit does not tell that %s was denied, and why: %v", who, denied)
		}
	}
}

type record struct {
	Kind     string            `json:"kind"`
	Path     string            `json:"path"`
	Decision string            `json:"decision"`
	Caller   string            `json:"identity_name"`
	Method   string            `json:"identity_kind"`
	Fields   map[string]string `json:"fields"`
}

// audited reads the audit records of all nodes.
func audited(t *testing.T, dir string) (all []record) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*", "audit", "*.jsonl"))
	if err != nil || len(files) == 0 {
		t.Fatalf("no audit logs in %s: %v", dir, err)
	}
	for _, file := range files {
		f, err := os.Open(file)
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		for lines := bufio.NewScanner(f); lines.Scan(); {
			var r record
			if json.Unmarshal(lines.Bytes(), &r) == nil {
				all = append(all, r)
			}
		}
	}
	return all
}
