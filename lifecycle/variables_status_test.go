package lifecycle_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func (s service) statuses(environment string) (all []string) {
	s.Helper()
	for _, v := range s.Must(engine.Read, environment, new(conclavev1.Nothing)).(*conclavev1.ServiceEnvironment).Variables {
		all = append(all, fmt.Sprintf("<%s %s %s>", v.Name, v.GetKind(), v.GetStatus()))
	}
	return all
}

// The profile had no policy for the class, and a set had one age for all its variables.
func TestEachVariableHasItsOwnAge(t *testing.T) {
	s := newService(t)
	const why, day = "sys/rotation/why/secret/web/orders/", 24 * time.Hour
	s.Write("sys/profile", `{"name": "production"}`)
	s.Write("sys/rotation/policies/shared", `{"path": "secret/web/shared/*", "max_age_seconds": 86400}`)
	s.Write(prod, `{"set": [{"name": "PORT", "value": "1"}]}`)
	s.Write(dev, `{"set": [{"name": "REGION", "value": "north"}, {"name": "DB", "reference": true, "value": "postgres://a:example@db:${PORT}"}]}`)
	s.Advance(2 * day)
	s.Write(dev, setURL)
	s.expect(s.statuses(dev), "<URL credential overdue>", "<KEY credential >", "<PORT setting >")

	s.Advance(100 * day)
	s.Write(dev, `{"set": [{"name": "KEY", "value": "replaced"}]}`)
	s.expect(s.statuses(dev), "<KEY credential >", "<REGION credential overdue>", "<DB credential overdue>", "<PORT setting >")
	s.expect(s.Op(engine.Read, why+"dev/config", ""), "overdue_variables:[DB REGION]")
	s.expect(s.RotationState("web/orders/prod/config")["notes"], "=[]")
	metadata := s.By(s.with("metadata", `path "secret/metadata/*" { capabilities = ["read"] }
		path "sys/rotation/*" { capabilities = ["read"] }`))
	s.expect(metadata.Op(engine.Read, why+"dev/config", ""), "production-variables", "!REGION")

	s.Write("secret/metadata/web/orders/dev/config", `{"custom_metadata": {"public_fields": "REGION,DB"}}`)
	s.expect(s.Op(engine.Read, why+"dev/config", ""), "overdue_variables:[DB]")
	s.Write(dev, `{"unset": "DB"}`)
	s.expect(s.RotationState("web/orders/dev/config")["notes"], "=[]")
	s.Write(dev, `{"set": [{"name": "KEY", "value": "${PORT}"}]}`)
	s.expect(s.statuses(dev), "<KEY credential overdue>")
}

// The explanation failed, because the inventory still listed the version as readable.
func TestAnOverdueSecretIsExplainedAfterItsTimedDeletion(t *testing.T) {
	s := newService(t)
	s.Write("sys/rotation/policies/shared", `{"path": "secret/web/shared/*", "max_age": "1d"}`)
	s.Write("secret/metadata/web/shared/key", `{"delete_version_after": "100h"}`)
	s.Write("secret/data/web/shared/key", `{"data": {"password": %q}}`, firstKey)
	s.Advance(99 * time.Hour)
	s.expect(s.Op(engine.Read, "sys/rotation/why/secret/web/shared/key", ""), "overdue_variables:[password]")
	s.Advance(2 * time.Hour)
	s.expect(s.Op(engine.Read, "sys/rotation/why/secret/web/shared/key", ""), "policy:shared", "!overdue_variables:[password]")
}

// The mark ignored these values, and so disappeared while the service still received them.
func TestMarkCoversCredentialsThatResembleSettings(t *testing.T) {
	s := newService(t)
	values := map[string]string{"ALERTS": "https://chat.example/exampleexample0001", "AUTH_HEADER": "Bearer example", "ADMIN_PASSWORD": "48213"}
	for name, value := range values {
		s.Write(dev, `{"set": [{"name": %q, "value": %q}]}`, name, value)
	}
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/web/orders/dev/config", `{"compromised": true}`, "is marked")
	s.Write(dev, `{"unset": "KEY"}`)
	for name := range values {
		s.expect(s.statuses(dev), "<"+name+" credential leaked>", "<PORT setting >")
		s.expect(s.RotationState("web/orders/dev/config")["notes"], "compromised")
		s.Write(dev, `{"unset": %q}`, name)
	}
	s.expect(s.RotationState("web/orders/dev/config")["notes"], "=[no-policy]")
}

func TestInspectDerivesReadersFromVersions(t *testing.T) {
	s := newService(t)
	inspect := func(name string) *conclavev1.VariableDetails {
		return s.Must(engine.Read, dev+"/variables/"+name, new(conclavev1.Nothing)).(*conclavev1.VariableDetails)
	}
	s.Policy("reader", `path "secret/*" { capabilities = ["read"] }`)
	uses := func(name string, version int) {
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}, DisplayName: name}).Token
		s.By(token).Write("sys/readers/"+config, `{"version": %d}`, version)
	}
	uses("early", 1)
	s.Advance(2 * time.Hour)
	s.Write(dev, `{"set": [{"name": "KEY", "value": "second-example-key"}]}`)
	s.Write(prod, `{"from": "dev", "promote": "KEY"}`)
	uses("late", 2)
	s.Write(dev, setURL)
	key := inspect("KEY")
	s.expect(key.Readers, "late", "wrote", "!early")
	s.expect(key.Outdated, "early", "!late")
	s.expect(key.Copies, "web/orders/prod", "!web/orders/dev")
	s.expect(len(key.History), "2")
	s.expect(key, "field:KEY", "!second-example-key")
	s.expect(inspect("PORT").Readers, "early", "late")
	s.expect(inspect("PORT").Outdated, "[]")

	s.Write("sys/variables/web/shared/dev", setURL)
	s.expect(inspect("URL").Users, "web/orders", "web/shared")
	s.expect(inspect("URL").Sources, "secret/web/shared/dev/db", "!config")
	s.expect(inspect("KEY").Omitted, "Reads of the last 10 seconds can be missing", "!90 days")
	s.Advance(91 * 24 * time.Hour)
	s.expect(inspect("KEY").Omitted, "90 days ago can be missing for secret/web/orders/dev/config")
	s.Rejects(engine.Read, dev+"/variables/NONE", "", "has no variable")
}

func TestWhatTheCallerCannotReadIsNotChecked(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	s.Write("sys/variables/web/shared/dev", setURL)
	own := service{s.By(s.with("own", `path "secret/+/web/orders/*" { capabilities = ["read"] }
		path "secret/metadata/*" { capabilities = ["read"] }
		path "sys/apps/*" { capabilities = ["read", "update"] }`))}
	s.expect(own.Op(engine.Read, "sys/readers/"+target, ""), "web/orders", "hidden_dependents:1", "!web/shared")
	s.Write("sys/variables/web/shared/dev", `{"unset": "URL"}`)
	s.breakTarget()
	s.expect(s.statuses(dev), "<URL credential broken>")
	s.expect(own.statuses(dev), "<URL credential not-checked>")
	s.expect(own.Write("sys/apps/web/orders/dev/check", ""), "not checked: URL", "!deleted")
}

func TestRecreatedAppGetsOnlyItsCreatorsAccess(t *testing.T) {
	s := newService(t)
	const app, policy = "sys/apps/web/orders/dev", "sys/policies/acl/app.web.orders.dev"
	s.Write(dev, setURL)
	s.Op(engine.Delete, app, "")
	s.By(s.with("own", `path "secret/+/web/orders/*" { capabilities = ["read", "list"] }
		path "sys/apps/*" { capabilities = ["create", "read", "update"] }`)).Write("sys/services/web/orders", `{}`)
	s.expect(s.Op(engine.Read, policy, ""), "secret/data/web/orders/dev/*", "!"+target)
	s.expect(s.Write(app+"/check", ""), "failed", "restore the grant")
	s.Write("sys/services/web/orders", `{}`)
	s.expect(s.Op(engine.Read, policy, ""), target)
	s.expect(s.Write(app+"/check", ""), "the service can read all", "!failed")
}

// A second leak renewed the time of the first mark, which then covered the values in between.
func TestRestoredLeakSparesLaterValues(t *testing.T) {
	s := newService(t)
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/web/orders/dev/config", `{"compromised": true}`, "is marked")
	s.Advance(time.Hour)
	s.Write(dev, `{"set": [{"name": "KEY", "value": "second-example"}, {"name": "TOKEN", "value": "third-example"}]}`)
	s.Advance(time.Hour)
	s.Write(dev+"/leaked", `{"names": "KEY"}`)
	s.Write(dev, `{"restore": "KEY"}`)
	s.expect(s.statuses(dev), "<KEY credential leaked>", "<TOKEN credential >")
}
