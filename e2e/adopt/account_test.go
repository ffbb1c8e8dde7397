//go:build accept && linux

package adopt

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

// nameAnAccount rotates a password whose file names no account, and has an ambiguous line.
func nameAnAccount(t *testing.T, c *company.Company) {
	s, late, old := newServer(t, c, "web/named"), newServer(t, c, "web/named"), apiKey("named")[8:]
	pg, text := postgreSQL(t, old), "STORE_PASSWORD="+old+"\nSECRET_KEY="+awkward("named")+"$x\n"
	const adoption = "ROOT/srv/shop --reload true --yes"
	s.write("srv/shop/.env", text, shop, 0o600)
	s.adopt(3, adoption, "stored as line 2")
	s.write("template", "SECRET_KEY=@@secret-key@@\n", 0, 0o600)
	s.adopt(2, "ROOT/srv/shop/new.env --from ROOT/template --yes", "with the escapes of its file")
	s.adopt(3, "rotate store-password --yes", "--account")
	s.adopt(3, "rotate store-password --yes --account postgresql://other@"+pg.Address(), "not rotated")
	pg.Exec("ALTER ROLE shop SET default_transaction_read_only = on")
	pg = pg.Standby(0)
	s.adopt(3, "rotate store-password --yes --account postgresql://shop@"+pg.Address(), "read-only")
	if out := s.adopt(3, "status"); strings.Contains(out, "locked out") {
		t.Errorf("a rejected change is pending:\n%s", out)
	}
	pg.Exec("SELECT pg_promote()")
	s.adopt(0, "rotate store-password --yes", "the old one is rejected")
	next := s.stored("store-password", "password")
	_, err := pg.Query("shop", next, "SELECT 1")
	must(t, err)
	late.write("srv/shop/.env", text, shop, 0o600)
	late.adopt(3, adoption)
	for _, x := range []*server{s, late} {
		contains(t, x.read("srv/shop/.env"), strings.Replace(text, old, next, 1))
	}
}
