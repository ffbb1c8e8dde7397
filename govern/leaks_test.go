package govern_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testmatch"
)

const (
	exposed, fresh = "example-exposed-0123456789", "example-fresh-9876543210"
	shop           = "sys/variables/web/shop/"
	shopConfig     = "secret/web/shop/prod/config"
	sharedKey      = "secret/web/shared/prod/key"
	toSharedKey    = "${" + sharedKey + "#value}"
)

type leakStage struct{ *scenario.Incident }

func withShop(t *testing.T, run func(leakStage)) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := leakStage{scenario.NewIncident(t)}
		s.Write("sys/services/web/shop", `{}`)
		s.Write("sys/services/web/shared", `{}`)
		run(s)
	})
}

func (s leakStage) set(environment, name, value string) any {
	s.Helper()
	return s.Write(shop+environment, `{"grant": true, "set": [{"name": %q, "value": %q, "reference": %t}]}`, name, value, strings.Contains(value, "${"))
}

func (s leakStage) put(path, value string) {
	s.Helper()
	s.Write(strings.Replace(path, "/", "/data/", 1), `{"data": {"value": %q}}`, value)
}

func (s leakStage) says(got any, parts ...string) {
	s.Helper()
	testmatch.Expect(s, got, parts...)
}

func (s leakStage) marks() any { return s.Op(engine.Read, "sys/inventory", `{"compromised": true}`) }

func (s leakStage) order(path string) *conclavev1.OrderStatement {
	said := s.Activate(scenario.Statement("path="+path, order.Rotate))
	s.Finish(said)
	return said
}

func (s leakStage) resumed(said *conclavev1.OrderStatement) string {
	return resume(s.Incident, said)
}

// An order neither named nor marked the sources and copies of its targets.
func TestOrderMarksSourcesAndCopiesWithoutRotatingThem(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.put(sharedKey, exposed)
		s.set("prod", "KEY", toSharedKey)
		s.Write("secret/data/ci/prod", `{"data": {"password": %q, "token": "unrelated"}}`, exposed) // it has a rotator
		s.says(s.PlanOf("path="+shopConfig, order.Rotate), "select path="+sharedKey, "select path=secret/ci/prod")
		s.says(s.LeftOut("path="+shopConfig, order.NotSelected, order.Rotate), "secret/ci/dev", "!"+sharedKey)
		said := s.order(shopConfig)
		s.says(s.resumed(said), shopConfig+":manual", sharedKey+":manual", "secret/ci/prod:manual", "!late")
		s.says(s.TargetsOf(said), "env list --service web/shop --env prod", "!KEY")
		if now, _ := s.PasswordAt("ci/prod", "current"); now != exposed {
			s.Error("the order rotated a secret that nobody approved")
		}
		s.put(sharedKey, fresh)
		s.says(s.resumed(said), shopConfig+":done", sharedKey+":done", "secret/ci/prod:manual")
		s.put(sharedKey, exposed)
		s.set("dev", "PASTED", exposed)
		s.Op(engine.Patch, "secret/data/ci/prod", `{"data": {"password": "new"}}`)
		s.says(s.resumed(said), shopConfig+":manual", sharedKey+":manual", "dev/config:manual", "secret/ci/prod:done")
	})
}

// Moving a value behind a reference, or having it in a reference's text, passed for a replacement.
func TestOrderFollowsWhatAServiceReceives(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.set("prod", "KEY", "short")
		s.set("prod", "DB_HOST", "db1")
		s.set("prod", "URL", fmt.Sprintf("postgres://shop:%s@${DB_HOST}/shop", exposed))
		said := s.order(shopConfig)
		s.put(sharedKey, "short")
		s.says(s.set("prod", "KEY", toSharedKey), "KEY has a leaked value")
		s.says(s.resumed(said), sharedKey+":manual")
		s.put(sharedKey, fresh)
		s.set("prod", "DB_HOST", "db2")
		s.says(s.resumed(said), sharedKey+":done", shopConfig+":manual")
		s.set("prod", "URL", fmt.Sprintf("postgres://shop:%s@${DB_HOST}/shop", fresh))
		s.says(s.resumed(said), "="+sharedKey+":done "+shopConfig+":done")
	})
}

func TestOrderComparesValuesOnlyWithSudo(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.set("prod", "KEY", exposed)
		s.Policy("planner", `path "sys/breakglass/*" { capabilities = ["read", "sudo"] }`)
		token := s.NamedToken("planner", "planner").Token
		s.set("dev", "KEY", exposed)
		out, err := s.As(token, engine.Read, "sys/breakglass/plan", `{"selector": ["path=secret/web/shop/dev"], "actions": ["rotate"]}`)
		s.says(fmt.Sprint(out, err), "sudo capability on sys/findings", "!a copy")
	})
}

func TestLeakMarksOnlyItsValuesAndCanBeUndone(t *testing.T) {
	withShop(t, func(s leakStage) {
		const undo = `{"names": ["KEY"], "undo": true, "reason": "a test key"}`
		s.set("prod", "KEY", exposed)
		s.set("prod", "OTHER_KEY", "other")
		s.put("secret/ci/header", "Bearer "+exposed)
		s.Write("sys/mounts/old", `{"type": "kv-v1"}`)
		s.Write("old/key", `{"value": %q}`, exposed)
		basis := s.Write(shop+"prod/leaked", `{"names": ["KEY"], "dry_run": true}`)["basis"].(string)
		s.set("prod", "PORT", "1")
		s.Rejects(engine.Write, shop+"prod/leaked", `{"names": ["KEY"], "basis": "`+basis+`"}`, "meanwhile")
		s.Rejects(engine.Write, shop+"prod/leaked", `{"names": ["KEY", "NONE"]}`, "name 2 is not")
		s.says(s.marks(), "credentials:[]")
		s.says(s.Write(shop+"prod/leaked", `{"names": ["KEY"]}`), "env set KEY --service web/shop --env prod", "kv patch secret/ci/header value", "!"+exposed)
		s.says(s.AuditText(), "sys/secret/compromised", "variables_leaked") // a replay of lost writes names this event
		s.says(s.Write(shop+"dev", `{"from": "prod", "promote": ["KEY", "OTHER_KEY"]}`), "notes:[KEY has a leaked value after this change; revoke it at its issuer, and store a new one]")
		s.says(s.marks(), shopConfig, "dev/config", "ci/header", "old/key")
		s.set("prod", "KEY", fresh)
		s.says(s.marks(), "path:secret/web/shop/dev/config", "!"+shopConfig)
		s.says(s.Write(shop+"prod", `{"rollback": 2}`), "KEY has a leaked")
		s.Write(shop+"prod/leaked", undo)
		s.says(s.marks(), "credentials:[]")

		s.Write(shop+"prod/leaked", `{"names": ["KEY"]}`)
		s.order(shopConfig)
		s.Write(shop+"prod/leaked", `{"names": ["KEY"]}`)
		s.Rejects(engine.Write, shop+"prod/leaked", undo, "only an operator")
	})
}

func TestLeakSaysNothingAboutAGuess(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.Policy("developer", `path "secret/data/web/+/dev/*" { capabilities = ["read", "update"] }
			path "secret/data/ci/*" { capabilities = ["read"] }`)
		token := s.NamedToken("developer", "developer").Token
		leak := func(environment, more string) string {
			return fmt.Sprint(s.As(token, engine.Write, shop+environment+"/leaked", `{"names": ["KEY"]`+more+`}`))
		}
		s.set("dev", "KEY", exposed)
		s.put("secret/ci/copy", exposed)
		s.set("prod", "KEY", fresh)
		wrong := leak("dev", "")
		s.set("prod", "KEY", exposed)
		s.says(leak("dev", ""), wrong, "secret/ci/copy", "you cannot change it")
		s.says(s.marks(), "dev/config", "!"+shopConfig, "!ci/copy")
		s.says(leak("prod", ""), "no policy allows read")
		s.says(leak("dev", `, "undo": true, "reason": "r"`), "permission denied")
	})
}

func TestReplacingAReferenceWarnsAndKeepsItsLeak(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.put(sharedKey, "short")
		s.put("secret/ci/chance", "short")
		s.set("prod", "KEY", toSharedKey)
		s.says(s.Write(shop+"prod/leaked", `{"names": ["KEY"]}`), "equal by chance", "web/shop/prod")
		s.says(s.marks(), sharedKey, "!chance", "!"+shopConfig)
		s.says(s.set("prod", "KEY", "short"), "was a reference", "has a leaked value")
		s.says(s.marks(), shopConfig)
	})
}

// A second mark on a partly replaced secret erased the incident.
func TestMarkKeepsItsIncident(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.Write("secret/data/db", `{"data": {"password": "one", "token": "two"}}`)
		s.order("secret/db")
		s.Op(engine.Patch, "secret/data/db", `{"data": {"password": "new"}}`)
		s.Rejects(engine.Write, "sys/rotation/rotate/secret/db", `{"compromised": true}`, "is marked")
		s.says(s.marks(), "INC-7")
	})
}

// A dismissed variable kept the generation of its set, and with it the mark.
func TestDismissedVariablesSettleAnOrder(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.put(sharedKey, "gold")
		for name, value := range map[string]string{"CACHE_KEY": "shop", "SORT_KEY": "shop", "API_KEY": exposed, "TIER": toSharedKey} {
			s.set("prod", name, value)
		}
		s.Advance(time.Minute)
		said := s.order(shopConfig)
		s.Write("sys/inventory/dismiss/"+shopConfig, `{"reason": "r", "fields": ["CACHE_KEY", "SORT_KEY"]}`)
		s.Write("sys/inventory/dismiss/"+sharedKey, `{"reason": "r"}`)
		s.set("prod", "API_KEY", fresh)
		s.says(s.resumed(said), shopConfig+":manual")
		s.Write("sys/inventory/dismiss/"+shopConfig, `{"reason": "r", "field": "TIER"}`)
		s.says(s.resumed(said), "="+sharedKey+":skipped "+shopConfig+":done")
	})
}

// A new reference had no age, and so seemed older than the mark.
func TestMarkCoversEarlierVariablesButNoLaterOnes(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.set("prod", "KEY", "earlier")
		s.set("prod", "KEY", exposed)
		s.Advance(time.Minute)
		s.order(shopConfig)
		s.set("prod", "DB_HOST", "db1")
		s.says(s.set("prod", "URL", fmt.Sprintf("postgres://shop:%s@${DB_HOST}/shop", fresh)), "notes:[]")
		s.says(s.Write(shop+"prod", `{"rollback": 1}`), "KEY has a leaked")
	})
}

func TestEditingAroundALeakedTokenKeepsItsMark(t *testing.T) {
	withShop(t, func(s leakStage) {
		for i, text := range []string{"https://hooks.example.com/T1a2b3c4d5e6f/%s", "https://%s@a1b2c3d4e5.ingest.region.example.com/1", "https://example.com/?key=%s", "Bearer %s"} {
			leaked := fmt.Sprintf(text, strings.Repeat(fmt.Sprint("a", i), 10))
			s.set("prod", "WEBHOOK", leaked)
			s.Write(shop+"prod/leaked", `{"names": ["WEBHOOK"]}`)
			s.Write(shop+"prod/leaked", `{"names": ["WEBHOOK"], "undo": true, "reason": "a mistake"}`)
			s.says(s.marks(), "credentials:[]")
			s.Write(shop+"prod/leaked", `{"names": ["WEBHOOK"]}`)
			s.set("prod", "WEBHOOK", leaked+"&wait=true")
			s.says(s.marks(), shopConfig)
			s.set("prod", "WEBHOOK", fmt.Sprintf(text, strings.Repeat("b7", 10)))
			s.says(s.marks(), "credentials:[]")
		}
	})
}

// Only the secrets that had a value at the time of its leak got a mark.
func TestRestoredCopiesAreLeaked(t *testing.T) {
	for name, mark := range map[string]func(leakStage){
		"team": func(s leakStage) {
			s.says(s.Write(shop+"prod/leaked", `{"names": "KEY"}`), "dev/config has the value, and gets no mark")
		},
		"order": func(s leakStage) { s.says(s.resumed(s.order(shopConfig)), "="+shopConfig+":manual") },
	} {
		t.Run(name, func(t *testing.T) {
			withShop(t, func(s leakStage) {
				for _, value := range []string{exposed, fresh} {
					s.put(sharedKey, "Bearer "+value)
					s.set("dev", "KEY", value)
				}
				s.put("secret/web/shared/prod/deleted", exposed)
				s.Op(engine.Delete, "secret/data/web/shared/prod/deleted", "")
				s.set("prod", "KEY", exposed)
				mark(s)
				s.says(s.marks(), "path:"+shopConfig, "!"+sharedKey, "!dev/config")
				s.Policy("developer", `path "secret/+/web/+/dev/*" { capabilities = ["read", "update"] }`)
				s.says(s.By(s.NamedToken("developer", "developer").Token).Write(shop+"dev", `{"rollback": 1, "dry_run": true}`), "notes:[]")
				s.says(s.Write(shop+"dev", `{"restore": "KEY"}`), "KEY has a leaked")
				s.put(sharedKey, "Bearer "+exposed)
				s.Write("secret/undelete/web/shared/prod/deleted", `{"versions": [1]}`)
				if s.says(s.marks(), sharedKey, "prod/deleted", "dev/config"); name == "team" {
					s.put(sharedKey, fresh)
					s.Write(shop+"prod/leaked", `{"names": "KEY", "undo": true, "reason": "a mistake"}`)
					s.put(sharedKey, "Bearer "+exposed)
					s.says(s.marks(), "credentials:[]")
				}
			})
		})
	}
}

func TestOrderNamesRolesAndMarksFiles(t *testing.T) {
	withShop(t, func(s leakStage) {
		const role = "identity/oidc/issue/web.prod.cloud"
		s.Write("identity/oidc/config", `{"issuer": "https://conclave.example.com"}`)
		s.Write("identity/oidc/role/web.prod.cloud", `{"key": "default"}`)
		s.Write(shop+"prod", `{"grant": true, "set": [{"name": "TOKEN_FILE", "from": %q}, {"name": "KEY_FILE", "value": %q, "file": true}]}`, role, exposed)
		s.put(sharedKey, exposed)
		s.says(s.LeftOut("path="+shopConfig, "same-value", order.Rotate), role)
		said := s.order(shopConfig)
		s.says(s.resumed(said), shopConfig+":manual", sharedKey+":manual")
		s.Write(shop+"prod", `{"set": [{"name": "KEY_FILE", "keep_value": true, "file": false}]}`)
		s.says(s.resumed(said), shopConfig+":manual")
		s.Advance(time.Minute)
		s.Write(shop+"prod", `{"set": [{"name": "KEY_FILE", "value": %q, "file": true}]}`, fresh)
		s.says(s.resumed(said), shopConfig+":done")
		s.Write(shop+"prod", `{"rollback": 1}`)
		s.says(s.resumed(said), shopConfig+":manual")
		s.Write(shop+"prod", `{"unset": "KEY_FILE"}`)
		s.says(s.resumed(said), shopConfig+":done")
	})
}

func TestOrderSelectsWhatALeaverHasSet(t *testing.T) {
	withShop(t, func(s leakStage) {
		s.Policy("writer", `path "*" { capabilities = ["create", "read", "update", "patch"] }`)
		s.set("dev", "API_KEY", fresh)
		s.Person("sam", "writer").Write(shop+"prod", `{"set": [{"name": "API_KEY", "value": %q}]}`, exposed)
		s.Policy("writer", `path "other" { capabilities = ["read"] }`)
		s.says(s.PlanOf("entity=sam", order.Rotate).Targets, shopConfig, "!shop/dev")
	})
}
