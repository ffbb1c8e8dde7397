//go:build accept && linux

package adopt

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// formats have the API key in ten formats.
var formats = map[string]string{
	".env":           "STRIPE_KEY=%s\nPORT=3000\n",
	"app.json":       "{\"stripe_key\": \"%s\"}\r\n",
	"app.yaml":       "stripe:\n  api_key: %s # live\n",
	"app.toml":       "api_key = \"%s\"\n",
	"app.ini":        "[stripe]\napi_key = %s\n",
	"app.properties": "stripe.api_key=%s\n",
	"app.xml":        "<config><apiKey>%s</apiKey></config>\n",
	".envrc":         "export STRIPE_KEY='%s'\n",
	".netrc":         "machine pay.internal login shop password %s\n",
	"wp-config.php":  "<?php\ndefine('STRIPE_KEY', '%s');\n",
}

func apiKey(seed string) string { return fmt.Sprintf("sk_live_%.14x", sha256.Sum256([]byte(seed))) }

// awkward needs escapes in most formats.
func awkward(seed string) string { return fmt.Sprintf("K%.6x:q@/#Z", sha256.Sum256([]byte(seed))) }

func postgreSQL(t *testing.T, password string) *dbtest.Server {
	pg := dbtest.PostgreSQL(t)
	pg.Exec("CREATE ROLE shop LOGIN PASSWORD '" + password + "'")
	return pg
}

const psql = `. srv/shop/db.env; psql -Xw "$DATABASE_URL" -c 'SELECT 1'`

func (s *server) writeURL(pg *dbtest.Server, password string) {
	s.write("srv/shop/db.env", "DATABASE_URL="+pg.URL("shop", password, "postgres")+"\n", shop, 0o644)
}

// installNginx adds a unit that serves one TLS handshake with the key.
func (s *server) installNginx(pair *testca.Pair) {
	s.write("etc/nginx/shop.key", pair.KeyPEM(), 0, 0o600)
	s.write("etc/nginx/shop.crt", pair.PEM(), 0, 0o644)
	s.write("etc/nginx/nginx.conf", fmt.Sprintf(`daemon off; master_process off; pid %[1]s/pid; events {}
http { access_log off; client_body_temp_path %[1]s/t; proxy_temp_path %[1]s/t; fastcgi_temp_path %[1]s/t; uwsgi_temp_path %[1]s/t; scgi_temp_path %[1]s/t;
server { listen unix:%[1]s/https ssl; ssl_certificate shop.crt; ssl_certificate_key shop.key; } }`, s.memory), 0, 0o644)
	s.install("nginx.service", func() error {
		_ = os.Remove(s.memory + "/https")
		nginx := exec.Command("/usr/sbin/nginx", "-e", "stderr", "-c", s.at("etc/nginx/nginx.conf"))
		if err := nginx.Start(); err != nil {
			return err
		}
		exited := make(chan error, 1)
		go func() { exited <- nginx.Wait() }()
		for {
			select {
			case err := <-exited:
				return fmt.Errorf("nginx has exited: %w", err)
			case <-time.After(20 * time.Millisecond):
			}
			if conn, err := net.Dial("unix", s.memory+"/https"); err == nil {
				_ = conn.SetDeadline(time.Now().Add(30 * time.Second))
				err = tls.Client(conn, &tls.Config{InsecureSkipVerify: true}).Handshake()
				_, _, _ = conn.Close(), nginx.Process.Kill(), <-exited
				return err
			}
		}
	})
}

func TestLeadAdoptsTwoServers(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("/usr/sbin/nginx"); err != nil {
		t.Skip("needs nginx")
	}
	c, old, pair := start(t), awkward("shared"), testca.New(t, "CA").Issue(x509.Certificate{DNSNames: []string{"shop"}, KeyUsage: x509.KeyUsageDigitalSignature})
	pg, maria := postgreSQL(t, old), dbtest.MariaDB(t)
	maria.Exec("CREATE USER shop IDENTIFIED BY '" + old + "'")
	web1, web2 := newServer(t, c, "web/shop"), newServer(t, c, "web/shop")
	const adoption = "ROOT/srv/shop ROOT/etc/nginx --unit shop --unit nginx --include ROOT/srv/shop/wp-config.php --include ROOT/etc/nginx/shop.key"
	for _, s := range []*server{web1, web2} {
		for name, text := range formats {
			s.write("srv/shop/"+name, fmt.Sprintf(text, apiKey("old")), shop, 0o640)
		}
		s.writeURL(pg, old)
		s.write("srv/shop/.pgpass", "*:*:*:shop:"+strings.ReplaceAll(old, ":", `\:`)+"\n", shop, 0o600)
		s.write("srv/shop/.my.cnf", fmt.Sprintf("[client]\nhost=%s\nport=%d\nuser=shop\npassword=%q\n", maria.Host, maria.Port, old), shop, 0o600)
		s.write("srv/shop/debug.log", "connecting with "+old+"\n", shop, 0o600)
		s.installNginx(pair)
		s.install("shop.service", func() error {
			_, err := s.as(shop, fmt.Sprintf("cat srv/shop/.??* srv/shop/* >/dev/null; %s; PGPASSFILE=srv/shop/.pgpass psql -Xw -h %s -p %d postgres shop -c 'SELECT 1'; mariadb --defaults-file=srv/shop/.my.cnf -e 'SELECT 1'", psql, pg.Host, pg.Port))
			return err
		})
	}
	if plan := web1.adopt(1, adoption, "add --yes", "skip: log"); strings.Count(plan, " template") != len(formats)+3 || web1.isLink("srv/shop/.env") {
		t.Errorf("the plan lacks templates, or has changed a file:\n%s", plan)
	}
	web1.adopt(3, adoption+" --yes", "shop.key is adopted", "is exposed")
	visitor := web2.user.With("CONCLAVE_ADDR="+strings.Join(c.Cluster.Config().Addresses, ","), "CONCLAVE_CACERT="+c.Cluster.Dir+"/ca.crt")
	if out := web2.adoptAs(visitor.Input(c.Lead.Password+"\n"+c.Lead.Passcode()), 3, adoption+" --yes --login lead"); strings.Contains(out, "stored ") {
		t.Error("the second server stored a value again")
	}
	web1.verifyUnits()
	c.Lead.Run("findings", "source", "create", "web_prod_hosts", "--owner", "web")
	web1.write("var/old.log", pg.URL("shop", old, "postgres")+"\n", 0, 0o600)
	web1.write("var/other.log", pg.URL("wiki", old, "postgres")+"\n", 0, 0o600)
	_, _ = c.Lead.Try("scan", web1.at("var/old.log"), web1.at("var/other.log"), "--report", "web_prod_hosts") // findings make a scan fail
	must(t, os.Remove(web1.at("var/old.log")))
	must(t, os.Remove(web1.at("var/other.log")))
	awaitLeak := func(state string) {
		testwait.Eventually(t, func() error {
			if out, err := c.Lead.Try("findings", "list", "--state", "all", "--leak", state); !strings.Contains(out, "old.log") {
				return fmt.Errorf("no leak is %s: %s, %w", state, out, err)
			}
			return nil
		})
	}
	awaitLeak("open")

	// The other server's agent notices a missing link, which stops the rotation.
	must(t, os.Rename(web2.at("srv/shop/.my.cnf"), web2.at("link")))
	testwait.Eventually(t, func() error {
		if out, err := web1.admin.Try(web1.arguments("rotate mysql-shop --timeout 1s")...); !strings.Contains(out, "not rotated: version 1 is not confirmed") {
			return fmt.Errorf("not stopped: %s, %w", out, err)
		}
		return nil
	})
	must(t, os.Rename(web2.at("link"), web2.at("srv/shop/.my.cnf")))
	if out := web1.adopt(3, "rotate --yes", "adopt replace stripe-key", "adopt replace shop-key"); strings.Count(out, "the old one is rejected") != 2 || strings.Count(out, "is confirmed by") != 2 {
		t.Fatalf("not both passwords were rotated:\n%s", out)
	}
	for _, db := range []*dbtest.Server{pg, maria} {
		if _, err := db.Query("shop", old, "SELECT 1"); err == nil {
			t.Error("the old password works")
		}
	}
	contains(t, c.Lead.Run("read", "secret/metadata/web/shop/prod/mysql-shop", "-o", "json"), `"retired_version": "1"`)
	awaitLeak("closed")
	_, row, _ := strings.Cut(c.Lead.Run("findings", "list", "--state", "all", "--leak", "open"), "\n")
	contains(t, c.Lead.Run("findings", "show", strings.Fields(row)[0]), "other.log", "replaced for postgresql shop at", fmt.Sprint(":", pg.Port), "may still work for postgresql wiki at")
	web1.adopt(2, "replace stripe-key --revoked", "is exposed")
	web1.adoptAs(web1.admin.Input(apiKey("new")+"\n"), 3, "replace stripe-key", "revoke the old value", "It sets stripe.api_key in")
	web1.adopt(0, "replace stripe-key --revoked", "has not verified")
	values := []string{old[:13], apiKey("old"), apiKey("new"), strings.Split(pair.KeyPEM(), "\n")[2], web1.stored("mysql-shop", "password"), web1.stored("postgresql-shop", "password")}
	for _, s := range []*server{web1, web2} {
		must(t, s.systemctl("restart shop.service nginx.service"))
		for name, text := range formats {
			if got := s.read("srv/shop/" + name); got != fmt.Sprintf(text, apiKey("new")) {
				t.Errorf("%s has %q", name, got)
			}
		}
		if found := s.plaintext(values...); !slices.Equal(found, []string{"debug.log"}) {
			t.Errorf("plaintext in %v", found)
		}
	}

	// A server of another service still has the first password.
	late := newServer(t, c, "web/reports")
	late.writeURL(pg, old)
	late.install("shop.service", func() error { _, err := late.as(shop, psql); return err })
	late.adopt(2, adoptShop+" --check false", "was undone")
	contains(t, late.read("srv/shop/db.env"), pg.URL("shop", old, "postgres"))
	late.adopt(0, "ROOT/srv/shop --unit shop --yes", "secret/web/shop/prod/postgresql-shop")
	moveToStaticRole(web1, pg)
	must(t, late.systemctl("restart shop.service"))
	surviveOutage(web2, web1)
}

func moveToStaticRole(s *server, pg *dbtest.Server) {
	operator := s.company.Alice.With(s.path)
	operator.Run("mount", "enable", "database", "--type", "database")
	operator.Run("write", "sys/policies/password/marks", "policy=length = 20\nrule \"charset\" { charset = \"abcdefghijklmnopqrstuvwxyz \" }")
	operator.Input(pg.Password).Run("database", "config", "shop", "password_policy=marks", "plugin_name=postgresql", "allowed_roles=*", "owner=platform", "environment=prod",
		"connection_url=postgresql://{{username}}:{{password}}@"+pg.Address()+"/postgres", "username="+pg.User, "password=-")
	const rotation = "rotate postgresql-shop --connection shop --yes"
	s.adopt(2, rotation, "ask an operator")
	s.adoptAs(operator, 3, rotation, "not rotated", "may reach another database", "cannot hold every password") // a node's loopback address
	operator.Run("write", "sys/policies/password/marks", "policy=length = 20\nrule \"charset\" { charset = \"abcdefghijklmnopqrstuvwxyz\" }")
	s.adoptAs(operator, 3, rotation+" --force", "the old one is rejected", "is confirmed by")
	s.adopt(2, "undo --yes", "a schedule rotates")
}

// surviveOutage boots one server and undoes another while no node runs.
func surviveOutage(booted, undone *server) {
	t, cluster := booted.t, booted.company.Cluster
	booted.bootWithoutAgent()
	for _, n := range cluster.Nodes {
		n.Kill()
	}
	must(t, booted.systemctl("start "+booted.agentUnit()))
	undone.adopt(3, "undo --yes --timeout 1s", "plaintext file again", "The cluster was not updated")
	must(t, undone.systemctl("restart shop.service nginx.service"))
	for _, n := range cluster.Nodes {
		n.Start()
	}
	testwait.Within(t, 2*time.Minute, cluster.TryUnseal)
	cluster.AwaitReady()
	testwait.Within(t, 2*time.Minute, func() error { return booted.systemctl("start shop.service nginx.service") })
	undone.adopt(0, "undo --yes", "no valid certificate")
	booted.adoptAs(booted.user, 3, "status", "stripe-key is exposed")
}
