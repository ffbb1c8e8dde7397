//go:build accept && linux

package adopt

import (
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func (s *server) edit(code int, script, arguments string, want ...string) string {
	s.t.Helper()
	return s.adoptAs(s.admin.With("EDITOR="+s.command("editor", script), "VISUAL="), code, "edit ROOT/srv/shop/.env "+arguments, want...)
}

// missKeys has secrets that no detector knows, adds one, and deletes one.
func missKeys(t *testing.T, c *company.Company, app string) {
	s, pepper, salt := newServer(t, c, app), "kettle orange lamp", "window violet seven"
	account, _ := json.Marshal(map[string]string{"type": "service_account", "private_key": testca.New(t, "account").KeyPEM()})
	encoded := base64.StdEncoding.EncodeToString(account)
	s.write("srv/shop/.env", fmt.Sprintf("STRIPE_KEY=%s\nPORT=3000\nSPICE='%s'\nGRAIN='%s'\nACCOUNT=%s\n", apiKey(app), pepper, salt, encoded), shop, 0o600)
	s.runs("cat srv/shop/.env >run/loaded")
	s.adopt(0, "ROOT/srv/shop --dry-run", "in plaintext: GRAIN, PORT, SPICE.")
	s.adopt(3, adoptShop+" --store SP*", "in plaintext: GRAIN, PORT.", "spice is exposed")
	s.edit(3, "true", "--store GRAIN", "in plaintext: PORT.", "grain is exposed")
	s.edit(0, `echo MAIL_TOKEN=`+apiKey("added")+` >>"$1"`, "", "Stored secret/"+app+"/prod/mail-token")
	s.sh("rm bin/editor")
	contains(t, s.sh("cat run/loaded"), pepper, salt, encoded, apiKey("added"))
	if found := s.plaintext(pepper, salt, encoded[:40], apiKey("added")); found != nil {
		t.Errorf("plaintext in %v", found)
	}
	lacks(t, s.adopt(3, "status"), "mail-token is exposed")

	secret := "secret/" + app + "/prod/mail-token"
	removals := [][]string{{"kv", "move", secret, secret + "2"}, {"kv", "delete", "secret/" + app + "/prod/spice"}, {"kv", "metadata", "purge", "secret/" + app + "/prod/grain"}}
	for _, args := range removals {
		if _, err := s.admin.Try(append(args, "--yes")...); err == nil || !strings.Contains(err.Error(), "the adopted servers of "+app+" (prod)") {
			t.Errorf("%v: got %v, want a rejection", args, err)
		}
	}
	s.edit(3, `sed -i '/^MAIL_TOKEN\|^SPICE\|^GRAIN/d' "$1"`, "", "The secret is kept")
	for _, args := range removals {
		s.admin.Run(append(args, "--yes")...)
	}
	lacks(t, s.sh("cat run/loaded"), pepper, salt, apiKey("added"))
}

// rotateOrdinaryPasswords has one behind a pooler, and one in a file of its own. A library of
// another service has a sample.
func rotateOrdinaryPasswords(t *testing.T, c *company.Company, app string) {
	other := newServer(t, c, app+"-other")
	other.write("srv/shop/vendor/UrlTest.php", "<?php\n$dsn = 'postgres://tester:"+apiKey("sample")[8:]+"@127.0.0.1/fixtures';\n", shop, 0o600)
	_, _ = other.admin.Try(other.arguments("ROOT/srv/shop --yes")...) // it adopts nothing

	s, old, own := newServer(t, c, app), awkward(app), apiKey(app)[8:]
	pg := postgreSQL(t, old)
	pg.Exec("CREATE ROLE api LOGIN PASSWORD '" + own + "'")
	s.writeURL(dbtest.PgBouncer(t, pg), old)
	s.write("srv/db_password", own+"\n", 0, 0o600)
	logIn := fmt.Sprintf("%s; PGPASSWORD=$(cat srv/db_password) psql -Xw -h %s -p %d postgres api -c 'SELECT 1'", psql, pg.Host, pg.Port)
	s.runs(logIn)
	s.adopt(3, adoptShop+" ROOT/srv/db_password", "rotate db-password --account URL")
	s.adopt(0, "rotate postgresql-shop --yes", "the old one is rejected")
	s.adopt(0, "rotate db-password --yes --account postgresql://api@"+pg.Address(), "the old one is rejected")
	requireLogin(t, pg, old, false)
	if _, err := pg.Query("api", own, "SELECT 1"); err == nil {
		t.Error("the old password of api works")
	}
	s.sh(logIn)
	s.adopt(0, "status")
}

// renewCertificates has keys that a client of ACME renews, and one that a person does.
func renewCertificates(t *testing.T, c *company.Company, app string) {
	s, issuer := newServer(t, c, app), testca.NewUntil(t, "CA", time.Now().AddDate(5, 0, 0))
	issue := func(age, left int) *testca.Pair {
		return issuer.Issue(x509.Certificate{DNSNames: []string{"shop"}, NotBefore: time.Now().AddDate(0, 0, -age), NotAfter: time.Now().AddDate(0, 0, left)})
	}
	renewed, short, first, next, bad := issue(1, 365), issue(1, 89), issue(360, 5), issue(1, 365), issue(1, 365)
	s.write("etc/letsencrypt/archive/shop/privkey1.pem", renewed.KeyPEM(), 0, 0o600)
	s.write("etc/haproxy/shop.pem", renewed.PEM()+renewed.KeyPEM(), 0, 0o600)
	s.write("etc/haproxy/short.pem", short.PEM()+short.KeyPEM(), 0, 0o600)
	s.write("etc/nginx/shop.key", first.KeyPEM(), 0, 0o600)
	s.write("etc/nginx/shop.crt", first.PEM(), 0, 0o644)
	s.write("var/bad.crt", bad.PEM(), 0, 0o644)
	const matches = `test "$(openssl pkey -pubout -in etc/nginx/shop.key)" = "$(openssl x509 -noout -pubkey -in etc/nginx/shop.crt)"`
	s.runs(matches + "; ! cmp -s var/bad.crt etc/nginx/shop.crt")
	s.adopt(3, "ROOT/etc/letsencrypt ROOT/etc/haproxy ROOT/etc/nginx --unit shop --yes",
		"shop.pem was skipped: a copy of the key in", "short.pem was skipped: its certificate is short-lived", "shop.crt is valid only until")

	s.adoptAs(s.admin.Input(next.KeyPEM()), 2, "replace shop-key -", "in one file")
	s.adoptAs(s.admin.Input(next.KeyPEM()+bad.PEM()), 2, "replace shop-key -", "is not that of the key")
	s.adoptAs(s.admin.Input(bad.PEM()+bad.KeyPEM()), 3, "replace shop-key -", "has passed the check on 0 of 1")
	if s.sh(matches+"; cat etc/nginx/shop.crt") != first.PEM() {
		t.Error("the rollback has not restored the certificate")
	}
	lacks(t, s.adopt(3, "status", "shop.crt is valid only until", "A reboot would install a value"), "is not the certificate")

	// A retry with the rejected files says nothing about a version that the agent has yet to
	// deliver.
	s.agent.Signal(syscall.SIGSTOP)
	replace := s.admin.Input(next.PEM() + next.KeyPEM())
	lacks(t, s.adoptAs(replace, 3, "replace shop-key - --timeout 3s", "Stored version 3"), "has passed the check on 0 of 1")
	s.sh("! bin/systemctl start " + s.applyUnit())
	lacks(t, s.adoptAs(replace, 3, "replace shop-key - --timeout 3s", "is not confirmed by"), "has passed the check on 0 of 1")
	s.agent.Signal(syscall.SIGCONT)
	s.adoptAs(replace, 3, "replace shop-key -", "is confirmed by", "has no --check")
	if strings.TrimSpace(s.sh(matches+"; cat etc/nginx/shop.crt")) != strings.TrimSpace(next.PEM()) {
		t.Error("the certificate has not changed with its key")
	}
	lacks(t, s.adopt(3, "status"), "shop.crt")
}
