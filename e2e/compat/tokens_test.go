//go:build accept && linux

package compat

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// tokensOfTheRelease saves each token in a file NAME.token, and prints the names with their
// accessors.
const tokensOfTheRelease = `set -e
save() { cat > $1.token; echo $1 $(CONCLAVE_TOKEN=$(cat $1.token) conclave read auth/token/lookup-self --field accessor); }
as() { CONCLAVE_TOKEN=$(cat $1.token) conclave "${@:2}"; }
user() { printf %s "green kettle on the roof" | conclave write "$@" password=-; }
certified() { CONCLAVE_CLIENT_CERT=$1/tls.crt CONCLAVE_CLIENT_KEY=$1/tls.key conclave write auth/cert/login --field client_token; }
{
	echo 'path "secret/data/app/*" { capabilities = ["read"] }' | conclave policy write app -
	echo 'path "auth/token/create" { capabilities = ["update"] }' | conclave policy write maker -
	conclave kv put secret/app/db password=real
	conclave auth enable userpass
	for name in ann bob lead; do user auth/userpass/users/$name token_policies=app,maker; done
	conclave team create web --admin userpass:lead
	conclave kv put secret/web/shop/prod/db password=real --class password --owner web --env prod
	conclave write auth/token/roles/ci allowed_policies=app,maker
	conclave pki setup example.internal --owner platform --env prod --yes
	for name in good leaked; do conclave pki issue $name.example.internal --out $name; done
	conclave auth enable cert
	conclave write auth/cert/config disable_binding=true
	conclave write auth/cert/certs/app certificate=@good/ca.crt token_policies=app
} > setup.log 2>&1
for name in ann bob lead; do user auth/userpass/login/$name --field client_token | save $name; done
as bob token create --field token | save bobs-child
as lead token create --field token | save whole
as lead token create --policy app --field token 2> /dev/null | save narrow
conclave token create --role ci --field token | save ci
for name in good leaked; do certified $name | save $name; done
{
	conclave write auth/userpass/users/bob token_policies=maker
	conclave write auth/token/roles/ci allowed_policies=maker
	conclave pki revoke --file leaked/tls.crt --yes
} >> setup.log 2>&1`

func TestUpgradeCheckNamesTheTokensThatLoseAccess(t *testing.T) {
	t.Parallel()
	const app, prod = "secret/data/app/db", "secret/data/web/shop/prod/db"
	tokens := map[string]struct{ reads, loses string }{
		"ann": {app, ""}, "lead": {prod, ""}, "whole": {prod, ""}, "good": {app, ""},
		"bob": {app, "lose policies"}, "bobs-child": {app, "lose policies"}, "ci": {app, "lose policies"},
		"narrow": {prod, "lose its creator's team roles"}, "leaked": {app, "be revoked"},
	}
	c := harness.Start(t, harness.Options{Build: released})
	accessors, err := shell(t, c.Dir, c.Environment(), "("+tokensOfTheRelease+") || { cat setup.log; false; }")
	if err != nil {
		t.Fatalf("%v\n%s", err, accessors)
	}
	reads := func(name string) bool {
		_, err := shell(t, c.Dir, c.Environment(), fmt.Sprintf("CONCLAVE_TOKEN=$(cat %s.token) conclave read %s", name, tokens[name].reads))
		return err == nil
	}

	report, _ := shell(t, c.Dir, c.Environment(), harness.Binary(t, today)+" operator upgrade-check")
	if strings.Contains(report, "not checked") {
		t.Errorf("the search was incomplete:\n%s", report)
	}
	for name, token := range tokens {
		_, accessor, _ := strings.Cut("\n"+accessors, "\n"+name+" ")
		accessor, _, _ = strings.Cut(accessor, "\n")
		_, step, named := strings.Cut(report, "the token "+accessor)
		step, _, _ = strings.Cut(step, "\n")
		if accessor == "" || named != (token.loses != "") || !strings.Contains(step, token.loses) {
			t.Errorf("the token %s (%s) should %q:\n%s", name, accessor, token.loses, report)
		}
		if !reads(name) {
			t.Errorf("the token %s does not work with the release", name)
		}
	}

	for _, n := range c.Nodes {
		mixed{t, c}.restart(n, today)
	}
	for name, token := range tokens {
		testwait.Eventually(t, func() error {
			if got := reads(name); got != (token.loses == "") {
				return fmt.Errorf("after the upgrade, the token %s reads: %t", name, got)
			}
			return nil
		})
	}
}
