package lifecycle_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// holderOf sends a request that issues a token, and returns the token's caller and accessor.
func (c teamCaller) holderOf(at, input string) (teamCaller, string) {
	c.Helper()
	out, s := c.write(at, input).(*conclavev1.LoginResponse), *c.Stage
	s.Operator, s.Bearer = nil, out.Token
	return teamCaller{&s}, out.Accessor
}

// A token with one narrow policy had all team roles of its creator.
func TestNamedPoliciesExcludeTeamRoles(t *testing.T) {
	t.Parallel()
	operator, _ := setUpTeams(t, nil)
	operator.policy("maker", `path "auth/token/create*" { capabilities = ["update"] }`)
	operator.policy("billing", `path "secret/data/billing/*" { capabilities = ["read"] }`)
	operator.write("auth/token/roles/listed", `{"allowed_policies": "maker,billing"}`)
	lead := operator.login(`{"name": "lead", "policies": ["maker", "billing"]}`)
	operator.write("identity/entity/id/"+lead.JSON(engine.Read, "identity/lookup/self", "")["id"].(string), `{"policies": ["staff"]}`)
	narrow, _ := lead.holderOf("auth/token/create", `{"policies": "maker"}`)
	for _, tt := range []struct {
		by          teamCaller
		path, input string
		// stored is what a token of 0.7.0 reads, whose record does not say how it was created.
		reads, stored []string
	}{
		{lead, "create", `{}`, []string{"dev", "prod"}, []string{"dev", "prod"}},
		{lead, "create", `{"policies": "billing"}`, nil, nil},
		{lead, "create", `{"policies": "maker,billing"}`, nil, []string{"dev", "prod"}},
		{lead, "create", `{"policies": "billing", "type": "batch"}`, nil, nil},
		{lead, "create/listed", `{}`, nil, nil},
		{narrow, "create", `{}`, nil, nil},
	} {
		holder, accessor := tt.by.holderOf("auth/token/"+tt.path, tt.input)
		holder.reads(tt.reads...)
		shown, err := holder.Do(holder.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest)))
		if err != nil {
			t.Fatal(err)
		}
		if got := shown.(*conclavev1.LookupTokenResponse).IdentityPolicies; slices.Equal(got, []string{"staff"}) != (tt.reads == nil) {
			t.Errorf("%s %s: the token shows the identity policies %v", tt.path, tt.input, got)
		}
		if accessor == "" {
			continue
		}
		stage := scenario.Stage{Stage: *operator.Stage}
		if err := stage.RewriteToken(accessor, func(r *peerv1.TokenRecord, _ *engine.Index) { r.WithoutTeamRoles = nil }); err != nil {
			t.Fatal(err)
		}
		holder.reads(tt.stored...)
	}
	narrow.rejects("secret/data/web/shop/dev/config", `{"data": {"A": "2"}}`, "without naming policies")
}

// A deleted user's alias stayed, and led the next user of that name to the same entity.
func TestANamesakeInheritsNothing(t *testing.T) {
	t.Parallel()
	const password = `{"password": "green kettle on the roof"}`
	for method, tt := range map[string]struct{ record, create, login, proof string }{
		"userpass": {"users/sam", password, "login/sam", password},
		"approle":  {"role/web", `{"role_id": "sam", "bind_secret_id": false, "secret_id_bound_cidrs": "0.0.0.0/0"}`, "login", `{"role_id": "sam"}`},
	} {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			operator, lead := setUpTeams(t, nil)
			operator.write("sys/auth/"+method, fmt.Sprintf(`{"type": %q}`, method))
			record, accessor := "auth/"+method+"/"+tt.record, operator.JSON(engine.Read, "sys/auth/"+method, "")["accessor"]
			logIn := func() (teamCaller, string) {
				r := operator.Request(engine.Write, "auth/"+method+"/"+tt.login, &conclavev1.CallRequest{Input: []byte(tt.proof)})
				r.Remote = "10.0.0.1:1"
				out, err := operator.Do(r)
				if err != nil {
					t.Fatal(err)
				}
				s := *operator.Stage
				s.Operator, s.Bearer = nil, out.(*conclavev1.LoginResponse).Token
				return teamCaller{&s}, out.(*conclavev1.LoginResponse).EntityId
			}
			join := func(entity any) {
				lead.write(add, fmt.Sprintf(`{"member": %q, "role": "developer", "environments": "prod"}`, entity))
			}
			prepare := func() any {
				return operator.JSON(engine.Write, "identity/entity-alias", fmt.Sprintf(`{"name": "sam", "mount_accessor": %q}`, accessor))["canonical_id"]
			}
			expectNamesake := func(former any) string {
				t.Helper()
				operator.write(record, tt.create)
				namesake, entity := logIn()
				namesake.reads()
				if left := operator.JSON(engine.Read, fmt.Sprint("identity/entity/id/", former), ""); entity == former || fmt.Sprint(left["group_ids"], left["aliases"]) != "[] []" {
					t.Errorf("the namesake has the entity %s, and the former one is %v", entity, left)
				}
				return entity
			}
			// deleteAsBefore is the deletion of 0.7.0.
			deleteAsBefore := func() {
				(&scenario.Stage{Stage: *operator.Stage}).CommitDirectly(func(tx *state.Tx) error {
					target, _ := operator.Services.Mounts.Resolve(tx.View, engine.Delete, record, func(*engine.Route) bool { return true })
					call := target.Mount.Call(tx, time.Now())
					call.Path, call.Route = target.Rest, target.Route
					operator.Services.Tokens.EndDeleted(tx, call.Now, record)
					_, err := target.Route.Handle(t.Context(), call, target.Route.Input())
					return err
				})
			}

			first := prepare()
			join(first)
			operator.write(record, tt.create)
			sam, _ := logIn()
			sam.reads("prod")
			operator.JSON(engine.Delete, record, "")
			second := expectNamesake(first)
			sam.reads()

			join(second)
			deleteAsBefore()
			expectNamesake(second)

			operator.JSON(engine.Delete, record, "")
			unused := prepare()
			join(unused)
			operator.write(record, tt.create)
			deleteAsBefore()
			expectNamesake(unused)
		})
	}
}
