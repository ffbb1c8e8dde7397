package scenarios_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

func TestCleanupDeletesOnlyWhatNothingUses(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := scenario.New(t, coretest.Directory("staff", true)).Unseal()
		ids := map[string]string{}
		login := func(method, name string) string {
			token, id := s.Login(method, fmt.Sprintf(`{"name": %q}`, name))
			s.Write("auth/token/revoke", `{"token": %q}`, token)
			ids[name] = id
			return id
		}
		s.Write("sys/auth/ci", `{"type": "staff", "config": {"default_lease_ttl": "720h"}}`)
		s.Write("sys/auth/other", `{"type": "staff"}`)
		s.Write("sys/auth/batch", `{"type": "staff", "config": {"token_type": "batch", "default_lease_ttl": "720h"}}`)
		s.Rejects(engine.Write, "sys/entity-cleanup/ci", `{"unused_for": "1h"}`, "from 1d")
		s.Rejects(engine.Write, "sys/entity-cleanup/none", `{"unused_for": "7d"}`, "no such auth method")
		s.Write("sys/entity-cleanup/ci", `{"unused_for": "7d"}`)
		s.Write("sys/entity-cleanup/batch", `{"unused_for": "7d"}`)

		for i := range 130 { // more than one transaction
			login("ci", fmt.Sprint("unused", i))
		}
		login("other", "elsewhere")
		login("ci", "returning")
		_, ids["token"] = s.Login("ci", `{"name": "token"}`)
		_, ids["batch"] = s.Login("batch", `{"name": "batch"}`)
		s.Write("identity/entity/id/"+login("ci", "disabled"), `{"disabled": true}`)
		s.Write("identity/entity/id/"+login("ci", "renamed"), `{"name": "ann"}`)
		s.Write("identity/entity/id/"+login("ci", "granted"), `{"policies": "p"}`)
		s.Write("identity/group", `{"name": "g", "member_entity_ids": %q}`, login("ci", "member"))
		s.Store("homes/"+login("ci", "owner")+"/notes", "v")
		method := s.Write("identity/mfa/method/totp", `{"issuer": "Example"}`)["method_id"]
		s.Write("identity/mfa/method/totp/admin-generate", `{"method_id": %q, "entity_id": %q}`, method, login("ci", "enrolled"))
		s.Write("identity/mfa/login-enforcement/e", `{"mfa_method_ids": %q, "identity_entity_ids": %q}`, method, login("ci", "enforced"))

		defer s.RunJobs("entity-cleanup")()
		check := func(when string, cleaned bool) {
			<-time.After(time.Minute)
			synctest.Wait()
			for name, id := range ids {
				if _, err := s.As("", engine.Read, "identity/entity/id/"+id, ""); (err != nil) != (cleaned && strings.HasPrefix(name, "unused")) {
					t.Fatalf("%s, the entity %s: %v", when, name, err)
				}
			}
		}
		s.Advance(6 * day)
		login("ci", "returning")
		check("early", false)
		s.CommitDirectly(func(tx *state.Tx) error { tx.ConfirmTime(s.Node.Now()); return nil })
		s.Advance(3 * day)
		check("in an unconfirmed gap", false)
		s.Write("sys/time/confirm", `{}`)
		check("after the confirmation", true)
		if before := ids["unused0"]; login("ci", "unused0") == before || !strings.Contains(s.AuditText(), "jobs/entity-cleanup") {
			t.Error("the alias remains, or the deletion has no audit record")
		}
	})
}
