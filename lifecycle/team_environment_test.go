package lifecycle_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

const addEnv, removeEnv, qa = "sys/teams/web/add-environment", "sys/teams/web/remove-environment", `{"environment": "qa"}`

// Removed environments still counted toward the limit.
func TestEnvironmentsLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	lead.write("sys/services/web/shop", `{}`)
	lead.write(add, `{"member": "leads", "group": true, "role": "admin", "environments": "dev,staging,prod"}`)
	lead.write(add, `{"member": "ann", "role": "admin", "environments": ["dev"]}`)
	ann := operator.login(`{"name": "ann"}`)
	ann.rejects(addEnv, qa, "admin role in all environments")
	ann.rejects(removeEnv, `{"environment": "dev"}`, "admin role in all environments")
	lead.rejects(removeEnv, `{"environment": "dev"}`, "is not empty")
	lead.rejects(removeEnv, `{"environment": "dev", "keep_secrets": true}`, "only an operator")
	stored := func() string {
		return fmt.Sprint(operator.JSON(engine.List, "sys/policies/acl", ""), operator.JSON(engine.List, "identity/group/name", ""), operator.JSON(engine.Read, "sys/apps", ""))
	}
	before := stored()
	for i := range 18 {
		in := fmt.Sprintf(`{"environment": "e%d"}`, i)
		if r := lead.write(addEnv, in).(*conclavev1.TeamEnvironmentChange); len(r.Members) != 2 || len(r.Services) != 1 {
			t.Fatalf("got %v", r)
		}
		lead.write(addLimited, fmt.Sprintf(`{"member": "carl", "role": "viewer", "environments": "e%d", "service": "shop"}`, i))
		lead.write(removeEnv, in)
	}
	if after := stored(); after != before {
		t.Errorf("got %s, want %s", after, before)
	}
}

func TestEnvironmentSeizesNothing(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	operator.write("sys/mounts/aws", `{"type": "aws"}`)
	for i, existing := range [][2]string{
		{"secret/data/web/cards/e%d/key", `{"data": {"k": "v"}}`},
		{"secret/data/web/cards/e%d.scripts", `{"data": {"k": "v"}}`},
		{"sys/apps/web/cards/e%d", `{"identity": "cert"}`},
		{"aws/roles/web.e%d.cards", `{"credential_type": "assumed_role", "role_arns": "arn:aws:iam::123456789012:role/cards"}`},
	} {
		operator.write(fmt.Sprintf(existing[0], i), existing[1])
		lead.rejects(addEnv, fmt.Sprintf(`{"environment": "e%d"}`, i), "covers existing")
	}
	operator.policy("wrapped", wrappedOnly("secret/data/+/+/qa/*"))
	operator.login(`{"name": "lead", "policies": ["wrapped"]}`)
	lead.rejects(addEnv, qa, "policy wrapped")
}

func TestEnvironmentSeesAConcurrentSecret(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Write("sys/teams/web", `{}`)
	s.Node.BeforeCommit = func() { s.Write("secret/data/web/cards/qa/key", `{"data": {"k": "v"}}`) }
	s.Rejects(engine.Write, addEnv, qa, "covers existing")
}
