package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func TestALimitedRoleAddsToAWiderOne(t *testing.T) {
	operator, lead := setUpTeams(t, nil)
	const config, change = "secret/data/web/shop/prod/config", `{"data": {"A": "3"}}`
	operator.write("sys/services/web/shop", `{}`)
	operator.policy("frozen", `path "secret/data/web/+/prod/*" { capabilities = ["deny"] }`)
	for _, name := range []string{"ann", "bob"} {
		lead.write("sys/teams/web/add-limited", `{"member": "`+name+`", "role": "viewer", "environments": ["prod"], "service": "shop"}`)
	}
	operator.login(`{"name": "ann"}`).rejects(config, change, "the developer role in web (prod)")
	lead.write(add, `{"member": "staff:oncall", "group": true, "role": "admin", "environments": ["prod"]}`)
	ann := operator.login(`{"name": "ann", "member_group_ids": ["oncall"]}`)
	ann.write(config, change)
	operator.login(`{"name": "bob", "member_group_ids": ["oncall"], "policies": ["frozen"]}`).rejects(config, change, "policy frozen")

	view, err := ann.try(engine.Read, "sys/people/self", "")
	if text := fmt.Sprint(view); err != nil || !strings.Contains(text, "staff:oncall") || !strings.Contains(text, "shop") {
		t.Errorf("the view is %v, %v", view, err)
	}
	who, err := operator.try(engine.Read, "sys/access/who/secret/web/shop/prod/config", "")
	if text := fmt.Sprint(who); err != nil || !strings.Contains(text, "staff:oncall") || !strings.Contains(text, "staff:ann") {
		t.Errorf("the report does not name the group and the person: %v, %v", who, err)
	}

	// A direct edit makes it an ordinary policy, like a role of 0.5.0.
	names, _ := operator.try(engine.List, "sys/policies/acl", "")
	for _, name := range names.(*conclavev1.ListPoliciesResponse).Names {
		if strings.HasPrefix(name, "team.web.prod.viewer.") {
			operator.policy(name, `path "secret/data/web/shop/prod/*" { capabilities = ["read"] }`)
		}
	}
	ann.rejects(config, change, "your team roles do not allow")
}

// The figure is the ratio of the two results.
// The target is at most 2.
func BenchmarkViewOfAPerson(b *testing.B) {
	for _, people := range []int{100, 1000} {
		b.Run(fmt.Sprint(people), func(b *testing.B) {
			operator, _ := setUpTeams(b, nil)
			var last teamCaller
			for i := range people {
				operator.write(add, fmt.Sprintf(`{"member": "staff:p%d", "role": "viewer", "environments": ["dev"]}`, i))
				for range 2 {
					last = operator.login(fmt.Sprintf(`{"name": "p%d"}`, i))
				}
			}
			for b.Loop() {
				if _, err := last.try(engine.Read, "sys/people/self", ""); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
