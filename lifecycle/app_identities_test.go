package lifecycle_test

import (
	"context"
	"fmt"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/lifecycle/app"
)

const (
	api = "payments/api/prod"
	ci  = api + "/identities/ci"
)

func TestServiceIsCreatedWholeOrNotAtAll(t *testing.T) {
	t.Parallel()
	operator := setUpApps(t)
	team := operator.team("payments", teamRules)
	const path = "sys/services/payments/api"
	team.rejects(engine.Write, "sys/services/hr/api", "", "no policy allows")
	team.rejects(engine.Write, path, `{"environments": ["dev", "prod/credential"]}`, "only lowercase")
	operator.team("dev", `environment = "dev"`+teamRules).rejects(engine.Write, path, "", "more access than you")
	team.write(api, byAppRole)
	for _, input := range []string{`{"dry_run": true}`, ""} {
		if out := team.JSON(engine.Write, path, input); fmt.Sprint(out["created"], out["existing"]) != "[dev staging] [prod]" {
			t.Errorf("%s: %v", input, out)
		}
	}
	team.service(api)
	operator.team("other", `path "x" { capabilities = ["read"] }`).rejects(engine.Write, path, "", "no policy allows")
	team.rejects(engine.Write, "sys/apps/payments/api/dev/credential", "", "no default identity")
	if got := team.write("payments/api/dev", byAppRole); got != "keep keep create" {
		t.Errorf("the first identity: %s", got)
	}
	team.JSON(engine.Delete, "sys/apps/payments/api/staging", "")
}

func TestIdentitiesAreRevokedSeparately(t *testing.T) {
	t.Parallel()
	team := setUpApps(t).team("payments", teamRules)
	team.rejects(engine.Write, "sys/apps/"+ci, byAppRole, "no such service")
	for _, id := range []string{api, ci, ci + "2", api} {
		team.write(id, byAppRole)
	}
	team.JSON(engine.Write, "secret/data/"+api+"/db", value)
	services := []appCaller{team.service(ci), team.service(api), team.service(ci + "2")}
	for removed, path := range []string{ci, api + "/identities/default", api} {
		team.JSON(engine.Delete, "sys/apps/"+path, "")
		for i, s := range services {
			if _, err := s.try(engine.Read, "auth/token/lookup-self", ""); (err == nil) != (i > removed) || s.canRead(api+"/db") != (i > removed) {
				t.Errorf("service %d after removing %s: %v", i, path, err)
			}
		}
	}
}

func TestEachIdentityIsChecked(t *testing.T) {
	t.Parallel()
	operator := setUpApps(t)
	team := operator.team("payments", teamRules)
	operator.policy("admin", `path "*" { capabilities = ["read"] }`)
	team.write(api, `{"identity": "k8s"}`)
	const pod = `{"identity": "k8s", "subject": "a/b"}`
	team.write(api+"/identities/pod", pod)
	team.rejects(engine.Write, "sys/apps/payments/api/dev", pod, "both environments")
	team.rejects(engine.Write, "sys/apps/"+ci, `{"identity": "approle", "policies": ["admin"]}`, "do not have yourself")
	team.rejects(engine.Write, "sys/apps/"+ci+".x", byAppRole, "ID of an identity")
	team.write(ci, byAppRole)
	for _, id := range []string{"ci", "ci2"} {
		operator.JSON(engine.Write, "auth/approle/role/app.payments.api.prod."+id, `{"token_policies": ["admin"]}`)
	}
	team.rejects(engine.Write, "sys/apps/"+ci+"2", byAppRole, "belongs to no app")
	team.rejects(engine.Write, "sys/apps/"+ci+"/credential", "", "edited directly")
	team.rejects(engine.Delete, "sys/apps/"+api, "", "edited directly")
}

func TestGrants(t *testing.T) {
	t.Parallel()
	operator := setUpApps(t)
	team := operator.team("payments", teamRules)
	// SetGrants has no route of its own, so it replaces the handler of one.
	const set, shared = "sys/services/payments/api", "payments/shared/prod/smtp"
	var grants []app.Grant
	s := operator.Services
	v, err := s.Host.View()
	if err != nil {
		t.Fatal(err)
	}
	target, _ := s.Mounts.Resolve(v, engine.Write, set, func(*engine.Route) bool { return true })
	target.Route.Handle = func(ctx context.Context, call *engine.Call, _ proto.Message) (proto.Message, error) {
		return new(conclavev1.CreateServiceResponse), app.New(s.Mounts, s.Policies, s.Tokens, s.Identities, nil, s.Variables).SetGrants(ctx, call, api, grants)
	}
	team.JSON(engine.Write, set, "")
	grants = []app.Grant{{Path: "secret/data/hr/x"}}
	team.rejects(engine.Write, set, "", "does not exist")
	team.write(api, byAppRole)
	team.rejects(engine.Write, set, "", "more access than you")
	grants[0].Path = "secret/data/payments/*"
	team.rejects(engine.Write, set, "", "wildcard")
	team.write("payments/shared/prod", byAppRole)
	team.JSON(engine.Write, "secret/data/"+shared, value)
	service, before := team.service(api), team.JSON(engine.Read, "sys/apps/"+api, "")["policy"]

	grants = []app.Grant{{Path: "secret/data/" + shared, Labeled: true}}
	team.JSON(engine.Write, set, "")
	service.JSON(engine.Read, "secret/metadata/"+shared, "")
	operator.policy("app.payments.api.prod", `path "x" { capabilities = ["read"] }`)
	operator.write(api, `{"identity": "approle", "overwrite": true}`)
	service.JSON(engine.Read, "secret/data/"+shared, "")
	less := operator.team("less", teamRules+`path "secret/data/payments/shared/*" { capabilities = ["deny"] }`)
	less.rejects(engine.Write, "sys/apps/"+api+"/credential", "", "more access than you")
	less.rejects(engine.Write, "sys/apps/"+ci, byAppRole, "more access than you")

	grants = nil
	less.JSON(engine.Write, set, "")
	if after := team.JSON(engine.Read, "sys/apps/"+api, "")["policy"]; after != before || service.canRead(shared) {
		t.Errorf("without grants: %s", after)
	}
}
