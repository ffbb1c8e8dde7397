//go:build accept && linux

package adopt

import (
	"os"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/company"
)

// leaveNobodyBehind confirms no rotation, and so needs no database. Its own team keeps its skipped
// file from stopping other tests.
func leaveNobodyBehind(t *testing.T, c *company.Company) {
	first, s := newServer(t, c, "sales/shop"), newServer(t, c, "sales/shop")
	const adoption, env = "ROOT/srv/shop --reload true --yes", "srv/shop/.env"
	url := "postgres://shop:" + apiKey("sales")[8:] + "@db.invalid/shop"
	first.write("srv/shop/job.py", "connect('"+url+"')\n", shop, 0o600)
	first.adopt(3, adoption, "keeps a password")
	s.write(env, "DATABASE_URL="+url+"\nSTRIPE_KEY="+apiKey("mail")+"\n", shop, 0o644)
	must(t, os.Chmod(s.at("srv/shop"), 0o755))
	s.adopt(3, adoption, "every user can read")
	s.adopt(3, "rotate", "job.py was skipped with a password")
	first.adopt(3, adoption)
	s.adopt(3, "rotate", "job.py has the password")
	must(t, os.Remove(first.at("srv/shop/job.py")))
	first.adopt(0, adoption)
	s.adopt(1, "rotate", "add --yes")

	for _, command := range []string{"chmod 750 srv/shop", "chmod 600 " + env} {
		_, err := s.as(shop, command)
		must(t, err)
		s.adopt(3, "status", "permissions of")
		s.adopt(3, "rotate", "not rotated: the permissions of")
		s.adopt(3, adoption, "The readers of")
		s.read(env)
	}
	_, err := s.as(shop, "echo FEATURE=on >>"+env)
	must(t, err)
	s.adopt(2, "undo --yes", "was edited")
	s.adopt(2, adoption, "was edited")
	_, err = s.as(0, "sed -i '' "+env)
	must(t, err)
	s.adopt(3, adoption, ".env is adopted")
	s.adoptAs(s.admin.With("VISUAL=sed -i /STRIPE/d"), 3, "edit ROOT/"+env, "no longer has")
	s.adopt(0, "undo --yes")
	contains(t, s.read(env), "FEATURE=on")

	first.write(env, "DATABASE_URL="+url+"\n", shop, 0o600)
	first.adopt(3, adoption)
	first.adopt(3, "rotate", ".env has the password")
}
