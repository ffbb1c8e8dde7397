package lifecycle_test

import (
	"fmt"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func (s service) store(environment, name, value string) {
	s.Helper()
	s.Write(environment, `{"set": [{"name": %q, "value": %q}]}`, name, value)
}

func (s service) named(name string) service {
	s.Policy("member", `path "secret/*" { capabilities = ["read", "update"] }`)
	return service{s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"member"}, DisplayName: name}).Token)}
}

// A restarted node took the audit record of each authorization for a read.
func TestRestartInventsNoReaders(t *testing.T) {
	s := newService(t)
	inspector := s.named("inspector")
	inspector.Op(engine.Read, dev+"/variables/KEY", "")
	inspector.Op(engine.Read, dev+"/history", "")
	inspector.Write(dev+"/leaked", `{"names": ["KEY"], "dry_run": true}`)
	inspector.store(dev, "PORT", "2")
	s.named("early").Op(engine.Read, config, "")
	s.store(dev, "PORT", "3")
	s.Services.Readers.Domain().Keep(func(string) bool { return false })
	s.expect(s.Readers(config), "early", "!inspector")
	s.Advance(8 * time.Minute)
	s.store(dev, "LATER_KEY", "example")
	s.expect(s.Write(dev+"/leaked", `{"names": ["LATER_KEY"]}`), "name:first-operator", "!early")
	s.expect(s.Op(engine.Read, dev+"/variables/KEY", ""), "early")
}

func TestLeakMarksShortKeysAndKeysInText(t *testing.T) {
	s := newService(t)
	const value = "example1a2b3c4d5"
	forms := []string{"%s", "redis://:%s@cache", "https://maps.example/?k=%s&v=3", "%s,other", "https://%s@git.example/a"}
	for i, form := range forms {
		s.store(prod, fmt.Sprint("COPY", i), fmt.Sprintf(form, value))
	}
	s.store(dev, "KEY", value)
	s.store(dev, "QUEUE", "orders-north-2")
	s.store(prod, "QUEUE", "orders-north-2")
	s.Write(dev+"/leaked", `{"names": ["KEY", "QUEUE"]}`)
	s.store(prod, "COPY2", fmt.Sprintf(forms[2], value)+"&edited")
	for i := range forms {
		s.expect(s.statuses(prod), fmt.Sprintf("<COPY%d credential leaked>", i), "<QUEUE credential >")
	}
	s.Write(dev+"/leaked", `{"names": ["KEY"], "undo": true, "reason": "a test key"}`)
	s.expect(s.statuses(prod), "=[<COPY0 credential > <COPY1 credential > <COPY2 credential > <COPY3 credential > <COPY4 credential > <QUEUE credential >]")
}

func TestPromotionCarriesAMarkWithoutADigest(t *testing.T) {
	s := newService(t)
	s.store(dev, "KEY", "second")
	s.Advance(time.Minute)
	s.Rejects(engine.Write, "sys/rotation/rotate/secret/web/orders/dev/config", `{"compromised": true}`, "is marked")
	s.Advance(time.Minute)
	s.Write(dev, `{"rollback": 1}`)
	s.store(dev, "NEW_KEY", "third")
	s.Write(prod, `{"from": "dev", "promote": ["KEY", "NEW_KEY", "PORT"]}`)
	for _, environment := range []string{dev, prod} {
		s.expect(s.statuses(environment), "<KEY credential leaked>", "<NEW_KEY credential >", "<PORT setting >")
	}
}

func TestInspectExplainsLeakedProgramsAndBrokenTargets(t *testing.T) {
	s := newService(t)
	s.named("stale").Write("sys/readers/"+config, `{"version": 1}`)
	s.Write(dev+"/leaked", `{"names": ["KEY"]}`)
	s.store(dev, "KEY", "second")
	s.store(dev, "PORT", "2")
	s.expect(s.Op(engine.Read, dev+"/variables/KEY", ""), "stale still runs with a leaked value")
	s.expect(s.Op(engine.Read, dev+"/variables/PORT", ""), "name:stale", "!leaked value")
	s.Write(dev, setURL)
	s.breakTarget()
	s.expect(s.Op(engine.Read, dev+"/variables/URL", ""), "is broken", "!cannot read its value")
}

// The oldest retained version with a value passed for its first.
func TestReturningValueNamesItsPrunedPast(t *testing.T) {
	s := newService(t)
	store := func(password string) {
		s.Write(dev, `{"set": [{"name": "KEY", "value": %q}, {"name": "DB", "reference": true, "value": "postgres://a:%[1]s-db@db:${PORT}"}]}`, password)
		s.Advance(time.Hour)
	}
	store("example")
	s.named("early").Op(engine.Read, config, "")
	s.expect(s.Write(dev+"/leaked", `{"names": "DB", "dry_run": true}`), "early", "It is uncertain whether early has read this value")
	for i := range 12 {
		store(fmt.Sprint("other", i))
	}
	s.expect(s.Op(engine.Read, dev+"/variables/KEY", ""), "name:first-operator", "!early")
	store("example")
	s.expect(s.Op(engine.Read, dev+"/variables/KEY", ""), "early")
	s.expect(s.Op(engine.Read, dev+"/variables/DB", ""), "Versions that are gone", "!90 days")
	s.expect(s.Write(dev+"/leaked", `{"names": "DB"}`), "Versions that are gone", "!90 days")
}

// The status described only what a new program would receive.
func TestLeakLastsWhileAProgramRunsWithIt(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	program := s.named("stale")
	confirm := func(own, shared int) {
		program.Write("sys/instances/a", `{"secrets": [{"path": %q, "version": %d}, {"path": %q, "version": %d}]}`, config, own, target, shared)
	}
	confirm(2, 1)
	s.Write(dev+"/leaked", `{"names": ["KEY", "URL"]}`)
	s.store(dev, "KEY", "second")
	s.Write(target, `{"data": {"password": "replaced"}}`)
	s.expect(s.statuses(dev), "<KEY credential leaked>", "<URL credential leaked>", "<PORT setting >")
	s.expect(s.Op(engine.Read, dev, ""), "KEY was replaced")
	confirm(3, 1)
	s.store(dev, "URL", "a literal")
	s.expect(s.statuses(dev), "<KEY credential >", "<URL credential leaked>")
	own := service{s.By(s.with("own", `path "secret/+/web/orders/*" { capabilities = ["read"] }`))}
	s.expect(own.statuses(dev), "=[<KEY credential > <PORT setting > <URL credential >]")
	s.Write(dev, `{"unset": "URL"}`)
	s.expect(s.warnings(dev), "URL was removed")
	s.Write("secret/destroy/web/shared/dev/db", `{"versions": [1]}`)
	s.expect(s.warnings(dev), "may have a leaked value")
	program.Op(engine.Delete, "sys/instances/a", "")
	s.expect(s.warnings(dev), "=[]")
}

func (s service) warnings(path string) []string {
	results, _, err := s.Core.Do(s.Context(), s.Request(engine.Read, path, new(conclavev1.Nothing)))
	if err != nil {
		s.Fatal(err)
	}
	return results[0].Warnings
}
