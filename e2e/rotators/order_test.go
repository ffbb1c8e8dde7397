//go:build accept && linux

package rotators

import (
	"archive/zip"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/e2e/harness/issuers"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestOneOrderReplacesSevenKinds(t *testing.T) {
	testsize.FullOnly(t, "it needs RabbitMQ, MinIO and oidc-provider")
	t.Parallel()
	issued := map[string]*issuers.Issuer{
		"SHOP_PASSWORD": issuers.RabbitMQ(t), "SHOP_API_KEY": issuers.MinIO(t), "SHOP_SSH_KEY": issuers.SSH(t), "SHOP_CLIENT_SECRET": issuers.OIDC(t),
	}
	c := startIncident(t)
	startScripts(t, c.Company, issuers.Recipes(), slices.Collect(maps.Values(issued))...)
	issued["SHOP_DATABASE_URL"] = accountURL(dbtest.PostgreSQL(t))
	c.addKeys()
	ciphertext := c.Server.Input("order 1").Run("transit", "encrypt", "orders")
	for name, i := range issued {
		if c.Lead.Input(i.Value).Run(c.env("set", name+"=-")...); i.ID != "" {
			c.Lead.Run(c.env("set", name+"_ID="+i.ID)...)
		}
	}

	c.Server.Start("run", "--app", "payments/billing", "-e", "prod", "--group", "web", "--jitter", "0s", "--", "sh", "-c", "env -0 > next && mv next running && exec sleep infinity")
	working := func() (env map[string]string) {
		testwait.Within(t, 3*time.Minute, func() error {
			running, _ := os.ReadFile(filepath.Join(c.Server.Home, "running"))
			env = pairsOf(strings.Split(string(running), "\x00"))
			if err := c.checkCertificate(env); err != nil {
				return err
			}
			for name, i := range issued {
				if err := i.Login(env[name], env[name+"_ID"]); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
			return nil
		})
		return env
	}
	working()
	for name, i := range issued {
		args := append(c.env("schedule", name, "--every", "30d", "--yes"), i.Arguments...)
		if i.Recipe != "" {
			args = append(args, "--with", i.Recipe, "--on", "payments/rotator")
		} else {
			args = append(args, "--in-place")
		}
		if i.ID != "" {
			args = append(args, "--id", name+"_ID")
		}
		c.Lead.Run(args...)
		c.Lead.Begin(c.env("rotate", name, "--yes")...)
	}
	for name := range issued {
		c.await(c.Lead, "version 1 was rejected", c.env("inspect", name)...)
	}
	leaked := working()

	c.order("rotate", "path="+company.Prod, "path=transit/keys/orders")
	c.await(c.Alice, `"state": *"residual"`, "breakglass", "status", "INC-1", "-o", "json")
	remaining, proofs := c.signedTables()
	for name, i := range issued {
		if err := i.Login(leaked[name], leaked[name+"_ID"]); !errors.Is(err, issuers.ErrRejected) {
			t.Errorf("the leaked %s: %v", name, err)
		}
		if !regexp.MustCompile(name+",residual,.*Open sessions").MatchString(remaining) || !regexp.MustCompile(name+",.*version 2 is rejected").MatchString(proofs) {
			t.Errorf("the pack omits %s:\n%s%s", name, remaining, proofs)
		}
	}
	if strings.Count(remaining, "\n") != 1+len(issued) {
		t.Errorf("more remains:\n%s", remaining)
	}
	if err := c.checkCertificate(leaked); !errors.Is(err, issuers.ErrRejected) {
		t.Errorf("the leaked certificate: %v", err)
	}
	c.await(c.Server.Input("order 2"), ":v2:", "transit", "encrypt", "orders")
	c.await(c.Server.Input(ciphertext), "^order 1", "transit", "decrypt", "orders")
	working()
}

// addKeys gives the service a TLS key and a transit key, whose engines need an operator.
func (c incident) addKeys() {
	const pair = company.Prod + "/tls"
	c.Alice.Run("pki", "setup", "example.internal", "--owner", "platform", "--env", "prod", "--yes")
	c.Alice.Run("pki", "issue", "shop.example.internal", "--out", c.Lead.Home)
	c.Lead.Run("kv", "put", pair, "certificate=@tls.crt", "private_key=@tls.key", "--class", "tls-cert")
	c.Lead.Run(c.env("set", "--yes", "--ref", "SHOP_TLS_CERT=${"+pair+"#certificate}", "SHOP_TLS_KEY=${"+pair+"#private_key}")...)
	c.Alice.Run("rotation", "policy", "create", "tls", "path="+pair, "rotator=pki", "role=pki/issue/server", "renew_before=7d", "--yes")
	c.Alice.Run("mount", "enable", "transit", "--type", "transit")
	c.Alice.Run("transit", "create", "orders", "--owner", "payments", "--env", "prod")
	c.Alice.Input(`path "transit/encrypt/orders" { capabilities = ["update"] }
path "transit/decrypt/orders" { capabilities = ["update"] }`).Run("policy", "write", "orders", "-")
	c.Server = c.NewUser("shop")
	token := filepath.Join(c.Server.Home, "token")
	c.Alice.Run("app", "create", "payments/billing", "--env", "prod", "--identity", "cert", "--policy", "orders", "--out", token, "--yes")
	c.Server.Run("enroll", "--token-file", token)
}

// checkCertificate returns issuers.ErrRejected for a certificate on the CRL.
func (c incident) checkCertificate(env map[string]string) error {
	pair, err := tls.X509KeyPair([]byte(env["SHOP_TLS_CERT"]), []byte(env["SHOP_TLS_KEY"]))
	if err != nil {
		return err
	}
	block, _ := pem.Decode([]byte(c.Alice.Run("read", "--field", "crl", "pki/issuer/intermediate/crl")))
	crl, err := x509.ParseRevocationList(block.Bytes)
	if err == nil && slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(pair.Leaf.SerialNumber) == 0 }) {
		return issuers.ErrRejected
	}
	return err
}

// signedTables returns two tables of a verified evidence pack.
func (c incident) signedTables() (remaining, proofs string) {
	c.Alice.Run("evidence", "create", "--framework", "soc2", "--since", "1d", "--signer", "bob", "--out", "pack.zip")
	c.Alice.Run("evidence", "verify", "pack.zip", "--key", c.Alice.WriteFile("audit.pub", c.Alice.Run("audit", "key")))
	pack, err := zip.OpenReader(filepath.Join(c.Alice.Home, "pack.zip"))
	if err != nil {
		c.t.Fatal(err)
	}
	defer pack.Close()
	for _, f := range pack.File {
		if text, _ := fs.ReadFile(pack, f.Name); strings.HasSuffix(f.Name, "remaining.csv") {
			remaining = string(text)
		} else if strings.HasSuffix(f.Name, "proofs.csv") {
			proofs = string(text)
		}
	}
	return remaining, proofs
}
