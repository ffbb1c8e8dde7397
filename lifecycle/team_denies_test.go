package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// The rules of a role are more specific than these, and took precedence.
func TestDenyOverridesRoles(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	const config = "secret/web/shop/prod/config"
	operator.policy("limit", `path "unused" { capabilities = ["deny"] }`)
	operator.policy("dev", `path "secret/data/*" { capabilities = ["read"], environment = "dev" }`)
	operator.policy("creator", `path "auth/token/create" { capabilities = ["update"] }`)
	lead.write("sys/services/web/shop", `{}`)
	operator.write(add, `{"member": "ann", "role": "admin", "environments": "dev,prod"}`)
	operator.write(addLimited, `{"member": "carl", "role": "viewer", "environments": "dev,prod", "service": "shop"}`)
	ann := operator.login(`{"name": "ann", "policies": ["limit", "creator"]}`)
	carl := operator.login(`{"name": "carl", "policies": ["limit", "dev"]}`)
	for _, denied := range []string{"secret/data/+/+/prod/*", "secret/+/+/+/prod/config", "+/data/web/shop/prod*"} {
		ann.reads("dev", "prod")
		operator.policy("limit", `path "`+denied+`" { capabilities = ["deny"] }`)
		ann.reads("dev")
		carl.reads("dev")
		if _, err := carl.try(engine.Read, "secret/data/web/shop/prod/config", ""); !strings.Contains(fmt.Sprint(err), "takes precedence over team roles") {
			t.Errorf("%s: the denial is %v", denied, err)
		}
		if who := fmt.Sprint(operator.JSON(engine.Read, "sys/access/who/"+config, "")); !strings.Contains(who, "lead") || strings.Contains(who, "policies:[team.web.prod.viewer") {
			t.Errorf("%s: access who lists %s", denied, who)
		}

		// A denied admin cannot get the values through somebody else.
		ann.rejects(add, `{"member": "bob", "role": "viewer", "environments": "prod"}`, "you have less access")
		ann.rejects(shopPath+"/tokens", `{"name": "mine"}`, "more access than you")
		ann.rejects("auth/token/create", `{"policies": ["creator"]}`, "restricts the creator")
		ann.write("auth/token/create", `{"policies": ["limit"]}`)
		ann.write(add, `{"member": "bob", "role": "viewer", "environments": "dev"}`)
		operator.policy("limit", `path "unused" { capabilities = ["deny"] }`)
	}

	// A role that is given later does not override the deny either.
	operator.policy("limit", `path "secret/*" { capabilities = ["deny"] }`)
	eve := operator.login(`{"name": "eve", "policies": ["limit"]}`)
	lead.write(add, `{"member": "eve", "role": "viewer", "environments": "dev,prod"}`)
	eve.reads()
	if paths := fmt.Sprint(eve.JSON(engine.Read, "sys/policies/paths-self", "")); strings.Contains(paths, "secret/data/web") {
		t.Errorf("the list of paths is %s", paths)
	}
}

func TestServiceIsAnExceptionToADeny(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	operator.policy("limit", `path "secret/*" { capabilities = ["deny"] }`)
	lead.write("sys/services/web/shop", `{}`)
	operator.login(`{"name": "server", "policies": ["limit", "app.web.shop.prod"]}`).reads("prod")
}
