package lifecycle_test

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const commonSet, extraSet = "sys/variables/web/common/dev", "sys/variables/web/extra/dev"

func newServiceWithSets(t *testing.T) service {
	s := newService(t)
	s.Write("sys/services/web/common", `{"shared": true}`)
	s.Write("sys/services/web/extra", `{"shared": true}`)
	s.Write(commonSet, `{"set": [{"name": "port", "value": "2"}, {"name": "HOST", "value": "common"}, {"name": "URL", "value": "http://${HOST}", "reference": true}]}`)
	s.Write(extraSet, `{"set": [{"name": "HOST", "value": "extra"}]}`)
	return s
}

func TestSetsSupplyWhatAServiceLacks(t *testing.T) {
	s := newServiceWithSets(t)
	origins := func() (text string) {
		for _, v := range s.Must(engine.Read, dev, new(conclavev1.Nothing)).(*conclavev1.ServiceEnvironment).Variables {
			text += fmt.Sprintf("%s:%s>%s ", v.Name, v.GetSet(), v.GetOverrides())
		}
		return text
	}
	s.Rejects(engine.Write, dev, `{"include": "web/common"}`, "grant=true")
	s.expect(s.Write(dev, `{"include": ["web/common", "web/extra"], "grant": true}`), "PORT overrides the variable of web/common", "version:2")
	s.expect(origins(), "HOST:web/common>web/extra KEY:> PORT:>web/common URL:web/common> ")
	s.expect(s.Write(dev, `{"include": "web/common"}`), "version:2")
	s.expect(s.Write(dev+"/includes", `{"sets": ["web/extra", "web/common"]}`), "[web/extra web/common]")
	s.expect(origins(), "HOST:web/extra>web/common")
	s.expect(s.Op(engine.Read, dev+"/variables/URL", ""), "secret/web/extra/dev/config", "set:web/common")
	s.expect(s.Write(extraSet, `{"set": [{"name": "HOST", "value": "other"}], "dry_run": true}`), "web/orders (dev), whose programs restart")
	s.expect(s.Write(commonSet, `{"set": [{"name": "port", "value": "3"}]}`), "port does not reach web/orders", "!restart")

	s.Rejects(engine.Write, dev, `{"unset": "HOST"}`, "comes from the shared set web/extra")
	s.Rejects(engine.Write, dev, `{"set": [{"name": "A", "value": "${NONE}", "reference": true}]}`, "neither the service nor its sets")
	s.Write(dev, `{"set": [{"name": "A", "value": "${URL}/a", "reference": true}]}`)
	s.Rejects(engine.Write, dev, `{"unset": "web/common"}`, "A refers to URL")
	s.Rejects(engine.Write, commonSet, `{"unset": "URL"}`, "A of web/orders refers to URL")
	s.Rejects(engine.Write, commonSet+"/previews/pr", `{"set": [{"name": "HOST", "value": "pr"}]}`, "has no previews")

	s.Write(dev, `{"rollback": 1}`)
	s.expect(s.Op(engine.Read, "sys/policies/acl/app.web.orders.dev", ""), "secret/data/web/orders/dev/*", "!common", "!extra")
	s.expect(s.Op(engine.Read, dev+"/history", ""), "added:[web/common web/extra]")
}

func TestWhatCannotIncludeASet(t *testing.T) {
	s := newServiceWithSets(t)
	s.Rejects(engine.Write, commonSet, `{"include": "web/extra", "grant": true}`, "a set cannot include another")
	s.Rejects(engine.Write, commonSet, `{"include": "web/common", "grant": true}`, "a set cannot include another")
	s.Rejects(engine.Write, dev, `{"include": "web/shared", "grant": true}`, "is no shared set")
	s.Rejects(engine.Write, dev, `{"include": "pay/common", "grant": true}`, "same team")
	s.Rejects(engine.Write, prod, `{"include": "web/common", "grant": true}`, "has no variables in prod")
	s.Rejects(engine.Write, "sys/services/web/orders", `{"shared": true}`, "cannot become a shared set")
	s.Rejects(engine.Write, dev, `{"set": [{"name": "A", "value": "${secret/web/common/dev/config#HOST}", "reference": true}], "grant": true}`, "env include")
	own := s.By(s.with("own", `path "secret/data/web/orders/*" { capabilities = ["read", "update"] }`))
	own.Rejects(engine.Write, dev, `{"include": "web/common", "grant": true}`, "must be able to read")
}

func TestIncludersFollowTheTargetsOfASet(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	app := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app.web.orders.dev"}}).Token
	readsTarget := func() bool { _, err := s.As(app, engine.Read, target, ""); return err == nil }
	before := readsTarget()
	s.Write(commonSet, `{"set": [{"name": "PASSWORD", "value": "${%s#password}", "reference": true}], "grant": true}`, strings.Replace(target, "/data/", "/", 1))
	during := readsTarget()
	if s.Write(commonSet, `{"unset": "PASSWORD"}`); before || !during || readsTarget() {
		t.Errorf("the app reads the target before: %v, with the reference: %v, and afterward: %v", before, during, readsTarget())
	}
	r := s.Request(engine.Read, config, new(conclavev1.GetRequest))
	r.Edge = "aws"
	_, err := s.Do(r)
	s.expect(err, "include the shared set web/common")
}

func TestAScheduleKeepsTheOverridesOfAService(t *testing.T) {
	s := newServiceWithSets(t)
	const url = `{"grant": true, "set": [{"name": "DATABASE_URL", "reference": true, "value": "postgres://%s:${%s|url}@db/%s"}]}`
	s.Write(commonSet, `{"set": [{"name": "DB_USER", "value": "owner"}, {"name": "DB_PASSWORD", "value": %q}]}`, rand.Text())
	s.Write(commonSet, url, "${DB_USER}", "DB_PASSWORD", "shop")
	s.Write(dev, `{"include": "web/common", "grant": true, "set": [{"name": "DB_USER", "value": "reader"}, {"name": "DB_PASSWORD", "value": "a/b"}]}`)
	received := func() (text string) {
		s.CommitDirectly(func(tx *state.Tx) error {
			all, err := s.Services.Variables.Exempt(tx, s.Node.Now(), guard.Bookkeeping).Receives("web/orders/dev")
			for _, v := range all {
				text += v.Value + " "
			}
			return err
		})
		return text
	}
	s.Write("sys/apps/web/common/dev/rotations/DB_PASSWORD/schedule", `{"rotator": "random", "every": "30d"}`)
	s.expect(received(), "postgres://reader:a%2Fb@db/shop")
	s.Write(commonSet, url, "${DB_USER}", "secret/web/common/dev/DB_PASSWORD#value", "edited")
	s.expect(received(), "postgres://reader:a%2Fb@db/edited")
	s.Write(dev, `{"unset": ["DB_USER", "DB_PASSWORD"]}`)
	s.expect(received(), "postgres://owner:", "!a%2Fb")

	// Importing an export copies nothing from the set.
	s.expect(s.Write(dev, `{"keep_references": true, "set": [{"name": "DB_USER", "value": "owner"}, {"name": "HOST", "value": "own"}]}`), "skipped DB_USER", "added:[HOST]")
}

func TestReviewsShowUsesAcrossSets(t *testing.T) {
	s := newServiceWithSets(t)
	const change = `{"set": [{"name": "HOST", "value": "other"}], "dry_run": true, "describe": true}`
	s.Write(commonSet, `{"set": [{"name": "TOKEN", "value": %q}, {"name": "API", "value": "https://${HOST}/${TOKEN}", "reference": true}]}`, rand.Text())
	s.Write(dev, `{"include": "web/common", "grant": true, "set": [{"name": "HOOK", "value": "https://${HOST}/${KEY}", "reference": true}]}`)
	s.expect(s.Write(commonSet, change), "is used by HOOK of web/orders, which also includes the credential KEY")
	s.expect(s.Write(dev, change), "is used by API of web/common, which also includes the credential TOKEN")
}

func TestAnEnvironmentIsRemovedWithItsSets(t *testing.T) {
	o := newOffice(t)
	o.lead.Write("sys/services/web/common", `{"shared": true}`)
	o.lead.store(commonSet, "HOST", "common")
	o.lead.Write(dev, `{"include": "web/common", "grant": true}`)
	o.expect(o.lead.Write("sys/teams/web/remove-environment", `{"environment": "dev", "dry_run": true}`), "web/common", "web/orders")
	o.Write("sys/teams/web/remove-environment", `{"environment": "dev", "keep_secrets": true}`)
}

func TestLeakOfAnIncludedVariable(t *testing.T) {
	s := newServiceWithSets(t)
	const leak = `{"names": ["MAIL_KEY"], "dry_run": %t}`
	s.store(commonSet, "MAIL_KEY", rand.Text())
	s.Write("sys/services/web/billing", `{}`)
	for _, includer := range []string{dev, "sys/variables/web/billing/dev"} {
		s.Write(includer, `{"include": "web/common", "grant": true}`)
	}
	s.expect(s.Write(dev+"/leaked", leak, true), "used_by:[web/billing/dev web/common/dev web/orders/dev]")

	limited := service{s.By(s.with("limited", `
		path "secret/+/web/orders/*" { capabilities = ["read", "update"] }
		path "secret/data/web/common/dev/config" { capabilities = ["read"] }`))}
	s.expect(limited.Write(dev+"/leaked", leak, false), "you cannot change it", "you cannot read its value")
	s.expect(s.statuses(dev), "<MAIL_KEY credential leaked>")
	s.expect(s.statuses(commonSet), "=[<HOST setting > <MAIL_KEY credential > <URL setting > <port setting >]")
	s.store(commonSet, "MAIL_KEY", rand.Text())
	s.expect(s.statuses(dev), "=[<HOST setting > <KEY credential > <MAIL_KEY credential > <PORT setting > <URL setting >]")
}

func TestSettingsAreReturnedOnlyOnRequest(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	s.expect(s.Op(engine.Read, dev, ""), "kind:setting", "!setting:")
	s.expect(s.Op(engine.Read, dev+"/settings", ""), "setting:common", "!setting:http")
	s.expect(s.AuditText(), "settings_shown")
}

// BenchmarkChangeOfASet adds and removes a reference, which rewrites the policy of each includer.
// The target for 200 includers is at most 12 times the time for 20.
func BenchmarkChangeOfASet(b *testing.B) {
	for _, includers := range []int{20, 200} {
		b.Run(fmt.Sprint(includers), func(b *testing.B) {
			s := scenario.New(b).Unseal()
			s.Write("sys/services/web/common", `{"shared": true, "environments": "dev"}`)
			s.Write("secret/data/web/common/dev/key", `{"data": {"value": "example"}}`)
			s.Write(commonSet, `{"set": [{"name": "HOST", "value": "common"}]}`)
			for i := range includers {
				s.Write(fmt.Sprint("sys/services/web/service", i), `{"environments": "dev"}`)
				s.Write(fmt.Sprintf("sys/variables/web/service%d/dev", i), `{"include": "web/common", "grant": true}`)
			}
			for b.Loop() {
				s.Write(commonSet, `{"set": [{"name": "KEY", "value": "${secret/web/common/dev/key#value}", "reference": true}], "grant": true}`)
				s.Write(commonSet, `{"unset": "KEY"}`)
			}
		})
	}
}
