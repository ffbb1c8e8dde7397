//go:build accept && linux

package company

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/company"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	gitIdentity = "git config --global user.name Test; git config --global user.email test@example.com\n"
	leaked      = "a1Bq7Zk2Rw9xTm4Vc8Ld"
	leakyShop   = `git init -q shop; cd shop
printf 'ADMIN_PASSWORD=%s\nSMTP_PASSWORD=%s\n' ` + leaked + ` h5Np3Gy6Js0uEf2Kb7Xo >.env
echo '[{"RuleID": "jwt", "File": "app.py", "StartLine": 7, "Secret": "w8Dt1Mi4Qa6vYr9Hn3Cs"}]' >../gitleaks.json`
	cleanShop = "git init -q shop; echo Shop >shop/README; git -C shop add .; git -C shop commit -qm Start"
)

func TestSecurityPath(t *testing.T) {
	t.Parallel()
	c := company.StartByHand(t, harness.Build{Instrumented: true}) // for the allowance of its drills
	siem := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) }))
	t.Cleanup(siem.Close)
	policies := testguide.Blocks(testguide.Document(t, "govern/findings.md"), "hcl")
	analyst := c.AddPerson("analyst", "yellow ladder by the lake", "security", policies[len(policies)-1])
	operator := c.NewUser("first-operator").With("HOME=" + c.Cluster.Home())
	approvers := map[string]*company.User{"conclave --context alice": c.Alice, "conclave --context bob": c.Bob}
	c.Alice.Shell(`echo ` + leaked + ` | conclave kv put secret/shop/admin password=- --class password --owner payments --env prod
		conclave rotation policy shop path=secret/shop/admin max_age=90d rotator=generate
		conclave write identity/group/name/payments type=internal`)

	c.Follow("Security team", map[string]company.Page{
		"govern/scan.md": {Reader: analyst, Before: gitIdentity},
		"govern/findings.md": {
			Reader: analyst, Before: leakyShop,
			Others: map[string]*company.User{"conclave rotation now": c.Alice, "conclave scan adopt": c.Alice, "conclave scan --known": c.Alice},
			After: func(output string) {
				if strings.Contains(output+c.Alice.Run("kv", "get", "secret/shop/admin"), leaked) {
					t.Error("the leaked password was printed, or is still in use")
				}
				analyst.Denied("kv", "get", "secret/shop/admin")
				c.Alice.Run("kv", "generate", "secret/shop/smtp", "password")
				closeLeaks(t, analyst)
			},
		},
		"govern/checklist.md": {
			Reader: operator, Others: approvers,
			Before: gitIdentity + cleanShop + "; conclave kv metadata put secret/shop --recursive --sensitivity high --yes",
			Omit: map[string]string{
				`(?s)1 Inventory  not done.*?0 of 9`:   "this is the output of a new cluster",
				`(?s)for name in alice bob; do.*?done`: "Alice and Bob have entities and certificates",
				`conclave token revoke .*`:             "the root token is revoked",
				`conclave breakglass setup .*`:         "the company has approvers",
			},
			Replace: []string{
				"https://siem.example.com/ingest", siem.URL + " --allow-loopback",
				"for identity in", "for identity in auth/userpass/users/lead",
			},
			After: func(output string) { contains(t, output, "9 of 9 steps are done.") },
		},
		"govern/break-glass.md": {
			Reader: operator, Others: approvers,
			Omit:    map[string]string{`(?s)for name in alice bob carol; do.*?--drill-every 90d`: "the company has approvers"},
			Replace: []string{"alice/ca.crt", c.Cluster.Dir + "/ca.crt"},
			After: func(string) {
				// Two orders and the emergency access have each rotated it.
				c.Bob.Run("kv", "get", "secret/ci/deploy", "--version", "4")
				c.Lead.Run("kv", "get", "secret/payments/shop/prod/db")
			},
		},
		"govern/evidence.md": {
			Reader: operator, Others: approvers,
			After: func(string) { contains(t, c.Bob.Run("evidence", "list"), "soc2", "internal") },
		},
	})
}

// closeLeaks states that the issuers have revoked all leaked values.
func closeLeaks(t *testing.T, u *company.User) {
	testwait.Eventually(t, func() error {
		if out := u.Run("findings", "list", "--state", "outdated"); !strings.Contains(out, ".env:2") {
			return errors.New("the replaced password is not outdated:\n" + out)
		}
		return nil
	})
	u.Shell(`for id in $(conclave findings list --leak open | awk '$3 == "open" { print $1 }'); do
		conclave findings close "$id" --reason 'revoked at its issuer'
	done`)
}
