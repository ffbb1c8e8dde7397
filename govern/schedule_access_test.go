package govern_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

const sessionSchedule, sessionKey = shopApp + "/rotations/SESSION", "aaaaaaaabbbbbbbbccccccccdddddddd"

func TestScheduleWidensNoAccess(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		tenant := s.NewNamespace("tenant")
		addTeam(tenant, "web")
		tenant.Op(engine.Write, "sys/services/web/shop", `{}`)
		for prefix, in := range map[string]*scenario.Stage{"": s.Stage, "tenant/": tenant} {
			in.Op(engine.Write, shop+"prod", `{"set": [{"name": "SESSION", "value": "`+sessionKey+`"}]}`)
			restrict := func(name, rule string) {
				s.Write("sys/policies/acl/limited", `{"policy": %q}`, fmt.Sprintf("path %q { capabilities = [\"read\", \"update\"] }\npath %q {\n capabilities = %s\n}",
					prefix+"secret/data/*", prefix+"secret/data/web/shop/prod/"+name, rule))
			}
			restrict("*", `["deny"]`)
			s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"limited"}})
			for _, rule := range []string{`["deny"]`, `["read"]`, `["read", "update"]
				control_group = { factor "a" { identity { group_names = ["security"], approvals = 1 } } }`} {
				restrict("config", rule)
				in.Rejects(engine.Write, sessionSchedule+"/schedule", `{"rotator": "random"}`, "would widen access")
			}
			restrict("*", `["deny"]`)
			in.Op(engine.Write, sessionSchedule+"/schedule", `{"rotator": "random"}`)
		}
	})
}

func TestScheduledValueInheritsADeny(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		const value, other = "secret/data/web/shop/prod/API_KEY", "secret/data/web/shop/prod/other"
		const refer = `{"grant": true, "set": [{"name": "KEY", "reference": true, "value": "${` + scheduledKey + `#value}"}]}`
		s.put("secret/web/shop/prod/other", fresh)
		s.Write("sys/apps/web/mail/prod", `{"identity": "approle"}`)
		s.Policy("no-shop", `path "secret/data/web/shop/prod/config" { capabilities = ["deny"] }`)
		s.Policy("importer", `path "secret/history/*" { capabilities = ["create", "update"] }`)
		token := s.NamedToken("erin", "team.web.prod.admin", "importer", "no-shop").Token
		erin := s.By(token)
		erin.Rejects(engine.Write, "sys/variables/web/mail/prod", refer, "you cannot read it")
		s.Write("sys/variables/web/mail/prod", refer)
		erin.Rejects(engine.Write, "sys/apps/web/mail/prod/tokens", `{"name": "mine"}`, "more access than you")

		if s.work(s.worker(), true) == 0 {
			t.Error("the worker has taken no step")
		}
		for _, stopped := range []bool{false, true} {
			if stopped {
				s.Op(engine.Delete, shopSchedule, "")
			}
			erin.Op(engine.Read, other, "")
			erin.Rejects(engine.Read, value, "", "denies everything")
			erin.Rejects(engine.Write, value, `{"data": {"value": "mine"}}`, "denies everything")
			erin.Rejects(engine.Write, "secret/history/web/shop/prod/API_KEY", `{}`, "denies everything")
			s.says(erin.Op(engine.Write, "sys/capabilities-self", `{"paths": ["`+value+`"]}`), "deny", "!read")
		}

		// A reference stays an exception to a deny that matches both paths.
		s.Policy("no-shop", `path "secret/*" { capabilities = ["deny"] }`)
		s.By(s.NamedToken("mail", "app.web.mail.prod", "no-shop").Token).Op(engine.Read, value, "")
	})
}

func TestScheduleKeepsTheMaximumAgeOfTheConfig(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.work(s.worker(), true)
		s.Write(shopSchedule+"/control", `{"action": "pause"}`)
		s.Advance(10 * 24 * time.Hour)
		overdue := func() any { return s.Op(engine.Read, "sys/search", `{"query": "is:overdue"}`) }
		for _, stopped := range []bool{false, true} {
			if stopped {
				s.Op(engine.Delete, shopSchedule, "")
			}
			for _, selector := range []string{`"class": "variables"`, `"path": "` + shopConfig + `"`} {
				s.says(overdue(), "credentials:[]")
				s.Write("sys/rotation/policies/limit", `{%s, "max_age": "9d"}`, selector)
				s.says(overdue(), scheduledKey)
				s.says(s.Op(engine.Read, "sys/rotation/why/"+scheduledKey, ""), "covers the variables", "overdue")
				s.Op(engine.Delete, "sys/rotation/policies/limit", "")
			}
		}
	})
}

func TestWhoListsWorkers(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		const worker = "identity:auth/approle/role/app.web.rotator.prod"
		who := func(path string) any { return s.Op(engine.Read, "sys/access/who/"+path, "") }
		s.put("secret/web/rotator/prod.scripts", fresh)
		s.says(who(scheduledKey), worker)
		s.says(who("secret/web/rotator/prod.scripts"), worker)
		s.says(who(shopConfig), "identity:auth/approle/role/app.web.shop.prod", "!"+worker)
	})
}

func TestCarriedMarkCanBeUndone(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		const undo = `{"names": ["SESSION"], "undo": true, "reason": "the wrong variable"}`
		s.set("prod", "SESSION", "postgres://shop:"+sessionKey+"%40@db/shop")
		s.Write(shop+"prod/leaked", `{"names": ["SESSION"]}`)
		s.Write(sessionSchedule+"/schedule", `{"rotator": "database"}`)
		s.Write(sessionSchedule, `{"here": true}`)
		s.Write(sessionSchedule+"/control", `{"action": "cancel"}`)
		s.Write(shop+"prod/leaked", undo)
		s.says(s.Op(engine.Read, shop+"prod", ""), "name:API_KEY", "!leaked")
		s.Write(sessionSchedule, `{"here": true, "compromised": true}`)
		s.Write(sessionSchedule, `{"here": true}`)
		s.Rejects(engine.Write, shop+"prod/leaked", undo, "only an operator")
	})
}

func TestProofCoversNoValueWrittenDuringRotation(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		token := s.worker()
		s.step(token, true)
		s.step(token, true)
		s.put(scheduledKey, "of another issuer")
		s.Report("repo", scenario.FilesReport(scenario.Found("key", exposed), scenario.Found("planted", "of another issuer")))
		s.work(token, true)
		s.leaks("key:closed planted:open")
		s.Write(shopSchedule, `{}`)
		s.work(token, true)
		s.leaks("key:closed planted:open")
	})
}

func TestWorkerGetsNoPlantedID(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.set("prod", "ID", "ours")
		s.Write(shopSchedule+"/schedule", `{"id_variable": "ID"}`)
		s.Write(shopSchedule, `{}`)
		s.work(s.worker(), true)
		s.Op(engine.Patch, "secret/data/web/shop/prod/API_KEY", `{"data": {"id": "theirs"}}`)
		s.Write(shopSchedule, `{}`)
		s.work(s.worker(), true)
		s.says(s.Op(engine.Read, shopSchedule, ""), "could revoke another key")
	})
}

func TestMetadataIsNoProof(t *testing.T) {
	withSchedule(t, func(s proofStage) {
		s.Write(shopSchedule, `{"compromised": true}`)
		s.Write(shopSchedule+"/control", `{"action": "cancel"}`)
		s.By(s.NamedToken("developer", "team.web.prod.developer").Token).Must(engine.Write, "secret/data/web/shop/prod/API_KEY", &conclavev1.PutRequest{
			Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"value": "next"}`)}},
			Metadata: &conclavev1.Metadata{CustomMetadata: &conclavev1.CustomMetadata{Merge: true, Fields: map[string]string{"retired_version": "1"}}},
		})
		s.leaks("key:open")
		s.says(s.Op(engine.Read, shopSchedule, ""), "compromised", "unproven")
		s.Op(engine.Delete, shopSchedule, "")
		s.leaks("key:open")
		s.Write(shopSchedule+"/control", `{"action": "revoked"}`)
		s.leaks("key:closed")
	})
}
