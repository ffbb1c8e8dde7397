package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

const withoutAdmin = "pay (prod) without an admin"

// setUpLastAdmin creates the team pay, whose only admin is userpass:ann.
func setUpLastAdmin(t *testing.T, namespace string) (operator teamCaller, entity map[string]any) {
	operator, _ = setUpTeams(t, nil)
	if namespace != "" {
		operator.write("sys/namespaces/"+strings.TrimSuffix(namespace, "/"), `{}`)
		operator.write(namespace+"sys/mounts/secret", `{"type": "kv-v2"}`)
		operator.write(namespace+"sys/auth/staff", `{"type": "staff"}`)
	}
	operator.write(namespace+"sys/auth/userpass", `{"type": "userpass"}`)
	operator.write(namespace+"auth/userpass/users/ann", `{"password": "green kettle on the roof"}`)
	operator.write(namespace+"sys/teams/pay", `{"environments": ["prod"]}`)
	r := operator.write(namespace+"sys/teams/pay/prod/add", `{"member": "userpass:ann", "role": "admin"}`).(*conclavev1.MemberReport)
	return operator, operator.JSON(engine.Read, namespace+"identity/entity/id/"+r.EntityId, "")
}

// Each of these requests left a team that only an operator could manage.
func TestLastAdminStays(t *testing.T) {
	t.Parallel()
	const ann, group = `"member": "userpass:ann"`, "identity/group/name/team.pay.prod.admin"
	for _, namespace := range []string{"", "eu/"} {
		operator, entity := setUpLastAdmin(t, namespace)
		id, alias := entity["id"].(string), entity["aliases"].([]any)[0].(map[string]any)["id"].(string)
		disabled := operator.write(namespace+"identity/entity", `{"name": "gone", "disabled": true}`).(*conclavev1.WriteEntityResponse).Id
		for _, x := range []struct {
			verb      engine.Verb
			at, input string
		}{
			{engine.Write, "sys/teams/pay/remove", `{` + ann + `}`},
			{engine.Write, "sys/teams/pay/prod/remove", `{` + ann + `}`},
			{engine.Write, "sys/teams/pay/prod/add", `{` + ann + `, "role": "developer"}`},
			{engine.Write, "sys/teams/pay/add-limited", `{` + ann + `, "role": "viewer", "environments": "prod", "ttl_seconds": 60}`},
			{engine.Write, "sys/teams/pay/prod/members/userpass:ann", `{"role": "viewer"}`},
			{engine.Delete, "sys/teams/pay/prod/members/userpass:ann", ""},
			{engine.Write, group, `{"member_entity_ids": []}`},
			{engine.Write, group, `{"member_entity_ids": ["` + disabled + `"]}`},
			{engine.Write, group, `{"policies": []}`},
			{engine.Delete, group, ""},
			{engine.Write, "identity/entity/id/" + id, `{"disabled": true}`},
			{engine.Delete, "identity/entity/id/" + id, ""},
			{engine.Write, "identity/entity/batch-delete", `{"entity_ids": ["` + id + `"]}`},
			{engine.Write, "identity/entity/merge", `{"from_entity_ids": ["` + id + `"], "to_entity_id": "` + disabled + `"}`},
			{engine.Delete, "identity/entity-alias/id/" + alias, ""},
			{engine.Delete, "auth/userpass/users/ann", ""},
			{engine.Delete, "sys/auth/userpass", ""},
			{engine.Delete, "sys/policies/acl/team.pay.prod.admin", ""},
		} {
			before := operator.Node.Index()
			if _, err := operator.try(x.verb, namespace+x.at, x.input); !strings.Contains(fmt.Sprint(err), withoutAdmin) || operator.Node.Index() != before {
				t.Errorf("%s %s%s %s: %v", x.verb, namespace, x.at, x.input, err)
			}
		}
		operator.warns(engine.Write, namespace+"sys/teams/pay/remove", `{`+ann+`, "dry_run": true}`, withoutAdmin)

		operator.write(namespace+"sys/teams/pay/prod/add", `{"member": "staff:leads", "group": true, "role": "admin"}`)
		operator.write(namespace+"sys/teams/pay/remove", `{`+ann+`}`)
		operator.rejects(namespace+"sys/teams/pay/remove", `{"member": "staff:leads", "group": true}`, withoutAdmin)
		operator.JSON(engine.Delete, namespace+"sys/teams/pay", "")
	}
}

// withAdmins creates the team pay on a stage that can interfere with commits.
func withAdmins(t *testing.T, names ...string) *scenario.Stage {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People, staff.Auth.DirectoryNames = true, true
	s := scenario.New(t, staff).Unseal()
	s.Write("sys/auth/staff", `{"type": "staff"}`)
	s.Write("sys/teams/pay", `{"environments": ["prod"], "admins": %q}`, strings.Join(names, ","))
	return s
}

func TestLastAdminsCannotLeaveConcurrently(t *testing.T) {
	t.Parallel()
	s := withAdmins(t, "ann", "bob")
	_, ann := s.Login("staff", `{"name": "ann"}`)
	s.Node.BeforeCommit = func() { s.Write("identity/entity/id/"+ann, `{"disabled": true}`) }
	s.Rejects(engine.Write, "sys/teams/pay/remove", `{"member": "staff:bob"}`, withoutAdmin)
}

func TestReviewKeepsTheLastAdmin(t *testing.T) {
	t.Parallel()
	operator, _ := setUpLastAdmin(t, "")
	operator.Secret("pay/api/prod/key", "pay", "prod")
	operator.policy("reviewer", `path "sys/access/reviews/*" { capabilities = ["read", "update"] }`)
	rita := operator.login(`{"name": "rita", "policies": ["reviewer"]}`)
	r := teamCaller{operator.Person("alice")}.write("sys/access/reviews", `{"owner": "pay", "reviewers": ["rita"]}`).(*conclavev1.AccessReview)
	in := new(conclavev1.AccessReviewDecisions)
	for _, g := range r.Grants {
		if !g.Manual && strings.Contains(g.Identity, "ann") {
			in.Remove = append(in.Remove, g.Id)
		} else {
			in.Keep = append(in.Keep, g.Id)
		}
	}
	rita.Must(engine.Write, "sys/access/reviews/"+r.Id+"/decide", in)
	rita.rejects("sys/access/reviews/"+r.Id+"/sign-off", `{"version": 2}`, withoutAdmin)
}

func TestOrdersAndOffboardingNameTheLastAdmin(t *testing.T) {
	t.Parallel()
	operator, entity := setUpLastAdmin(t, "")
	plan := operator.JSON(engine.Read, "sys/breakglass/plan", fmt.Sprintf(`{"selector": ["entity=%s"]}`, entity["id"]))
	if got := fmt.Sprint(plan["consequences"]); !strings.Contains(got, "every admin of pay (prod).") {
		t.Errorf("the plan has the consequences %s", got)
	}
	operator.warns(engine.Write, "sys/access/offboard", `{"person": "userpass:ann", "dry_run": true}`, withoutAdmin)
	operator.warns(engine.Write, "sys/access/offboard", `{"person": "userpass:ann"}`, withoutAdmin)
	operator.JSON(engine.Delete, "auth/userpass/users/ann", "")
}

func TestReplayRemovesTheLastAdmin(t *testing.T) {
	t.Parallel()
	s := withAdmins(t, "ann")
	s.CommitDirectly(func(tx *state.Tx) error {
		lost := &conclavev1.LostWrites{Cause: withdrawal.Promotion, Cluster: "east", Nodes: []string{"n1"}}
		return hold.BeginTimelineIn(tx, hold.Loss{LostWrites: lost}, time.Now())
	})
	out := s.Write("sys/lost-writes/replay", `{"changes": [{"verb": "write", "path": "sys/teams/pay/prod/remove", "fields": {"member": "staff:ann"}}]}`)
	if team := s.Must(engine.Read, "sys/teams/pay", new(conclavev1.TeamRequest)).(*conclavev1.Team); len(team.Members) > 0 {
		t.Errorf("the members are %v after %v", team.Members, out)
	}
}
