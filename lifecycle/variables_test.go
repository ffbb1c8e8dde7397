package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testmatch"
)

const (
	dev, prod = "sys/variables/web/orders/dev", "sys/variables/web/orders/prod"
	config    = "secret/data/web/orders/dev/config"
	target    = "secret/data/web/shared/dev/db"
	setURL    = `{"grant": true, "set": [{"name": "URL", "reference": true, "value": "canary-text:${secret/web/shared/dev/db#password|url}"}]}`
)

type service struct{ *scenario.Stage }

func newService(t *testing.T) service {
	t.Parallel()
	s := service{scenario.New(t).Unseal()}
	s.Write("sys/services/web/orders", `{}`)
	s.Write("sys/services/web/shared", `{}`)
	s.Write(target, `{"data": {"password": "shared"}}`)
	s.Write(dev, `{"set": [{"name": "PORT", "value": "1"}, {"name": "KEY", "value": "${PORT}"}]}`)
	return s
}

func (s service) expect(got any, parts ...string) {
	s.Helper()
	testmatch.Expect(s, got, parts...)
}

func (s service) references(version uint32) int {
	return len(s.Must(engine.Read, config, &conclavev1.GetRequest{Version: version}).(*conclavev1.GetResponse).References)
}

func (s service) literals(version uint32) string {
	return string(s.Must(engine.Read, config, &conclavev1.GetRequest{Version: version}).(*conclavev1.GetResponse).Value.GetObject())
}

func (s service) with(name, rules string) string {
	s.Policy(name, rules)
	return s.Token(&conclavev1.CreateTokenRequest{Policies: []string{name}}).Token
}

func TestWritesMergeAndNameChanges(t *testing.T) {
	s := newService(t)
	s.expect(s.Write(dev, `{"set": [{"name": "PORT", "value": "2"}, {"name": "NEW", "value": ""}], "dry_run": true}`), "added:[NEW]", "changed:[PORT]", "version:1")
	s.expect(s.Write(dev, `{"set": [{"name": "PORT", "value": "1"}]}`), "version:1", "!PORT")
	s.expect(s.Write(dev, `{"set": [{"name": "PORT", "value": "2"}], "base_version": 1}`), "version:2")
	s.expect(s.Write(dev, `{"set": [{"name": "NEW", "value": "x"}], "base_version": 1}`), "version:3")
	s.Rejects(engine.Write, dev, `{"unset": "PORT", "base_version": 1}`, "changed PORT")
	s.expect(s.literals(0), `{"KEY":"${PORT}","NEW":"x","PORT":"2"}`)
	s.Rejects(engine.Write, prod, `{"from": "dev", "promote": "PORT", "from_version": 1}`, "changed PORT")
	s.Rejects(engine.Write, dev, `{"set": [{"name": "PORT", "must_be_new": true}]}`, "already has")
	s.expect(s.Write(prod, `{"from": "dev", "promote": "PORT"}`), "added:[PORT]")
	s.expect(s.Op(engine.Read, "sys/variables/web/orders", `{"compare": "dev,prod"}`), "same_as:dev", "!same_as:prod")
	s.expect(s.Write(dev, `{"rollback": 1}`), "removed:[NEW]", "changed:[PORT]")
	s.expect(s.Op(engine.Read, dev+"/history", ""), "added:[KEY PORT]", "removed:[NEW]")
	s.expect(s.Op(engine.Read, "sys/variables", `{"variable": "ke"}`), "KEY", "!PORT", "!shared")
	for name, want := range map[string]string{"NODE_OPTIONS": "how programs run", "a-b": "not a valid", "port": "would both set"} {
		s.Rejects(engine.Write, dev, fmt.Sprintf(`{"set": [{"name": %q}]}`, name), want)
	}
	s.Op(engine.Delete, config, "")
	s.Rejects(engine.Write, dev, `{"set": [{"name": "A"}]}`, "is deleted")
	s.expect(s.Op(engine.Read, "sys/variables/web/orders", ""), "is deleted")
}

func TestNamesNeedNoValues(t *testing.T) {
	s := newService(t)
	token := s.with("names", `path "secret/subkeys/web/orders/+/config" { capabilities = ["read"] }`)
	out, _ := s.As(token, engine.Read, "sys/variables/web/orders", `{"compare": "dev,prod"}`)
	s.expect(out, "KEY", "!same_as:dev", "!readable:true")
	out, _ = s.As(token, engine.Read, "sys/variables", "")
	s.expect(out, "orders", "!shared")
	for _, path := range []string{dev, "sys/variables/web/none/dev"} {
		_, err := s.As(token, engine.Write, path, `{"set": [{"name": "PORT", "value": "1"}], "dry_run": true}`)
		s.expect(err, "secret/data/web", "!does not exist")
	}
}

func TestReferencesLiveWithTheirVersion(t *testing.T) {
	s := newService(t)
	app := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app.web.orders.dev"}}).Token
	check := func(want int) {
		t.Helper()
		if n, granted := s.references(0), s.CanRead(app, "web/shared/dev/db"); n != want || granted != (want > 0) {
			t.Errorf("%d references, want %d; granted: %t", n, want, granted)
		}
	}
	s.Rejects(engine.Write, dev, strings.Replace(setURL, "true", "false", 1), "confirm that")
	check(0)
	s.Op(engine.Write, dev, setURL)
	saved := s.Snapshot()
	s.expect(s.Write(dev, `{"set": [{"name": "URL"}], "keep_references": true}`), "skipped URL")
	s.Write(config, `{"data": {"PORT": "3"}}`)
	check(1)
	s.expect(s.literals(2), `{"KEY":"${PORT}","PORT":"1"}`, "!canary-text")
	s.Rejects(engine.Write, config, `{"data": {"URL": "frozen"}}`, "URL is a reference")
	s.Rejects(engine.Patch, config, `{"data": {"URL": null}}`, "URL is a reference")
	s.Rejects(engine.Write, prod, `{"from": "dev", "promote": "URL"}`, "secret/web/shared/prod/db#password")
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/web/orders/dev/config", "to": "secret/x", "copy": true}`, "has references")
	s.Write(dev, `{"unset": "URL"}`)
	check(0)
	s.Write(dev, `{"rollback": 2, "grant": true}`)
	check(1)
	s.Op(engine.Delete, "secret/metadata/web/orders/dev/config", "")
	s.Write(config, `{"data": {"PORT": "4"}}`)
	check(0)
	s.MustRestore(new(snapshot.Request), saved)
	s.expect(s.Op(engine.Write, dev, setURL), "!URL", "granted:["+target+"]")
	check(1)
	s.expect(strings.Contains(s.AuditText(), "canary-text"), "false")
}

func TestReferencesStayInTheirScope(t *testing.T) {
	s := newService(t)
	s.Op(engine.Write, dev, setURL)
	for text, want := range map[string]string{
		"${secret/web/shared/prod/db#password}": "same team and environment", "${secret/api/shared/dev/db#password}": "same team and environment",
		"${secret/web/shared/dev/config#A}": "another service", "${secret/web/shared/dev/none#a}": "no secret", "${secret/web/shared/dev/db#none}": "no such field",
		"${secret/web/shared/dev/*#a}": "MOUNT/PATH", "${sys/mounts#a}": "MOUNT/PATH", "${URL}": "a reference too", "${NONE}": "would not exist", "text": "single quotes",
	} {
		_, err := s.As("", engine.Write, dev, fmt.Sprintf(`{"grant": true, "set": [{"name": "BAD", "reference": true, "value": %q}]}`, text))
		s.expect(err, "BAD", want)
	}
	writer := s.with("writer", `path "secret/data/web/orders/*" { capabilities = ["read", "update"] }`)
	for path, input := range map[string]string{config: `{"data": {"HOST": "elsewhere"}}`, dev: `{"set": [{"name": "HOST"}]}`} {
		_, err := s.As(writer, engine.Write, path, input)
		s.expect(err, "URL refers to", "must be able to read")
	}
}

// A copy from dev to prod kept environment=dev, so developers could read the real value later.
func TestDirectoriesDecideLabels(t *testing.T) {
	s := newService(t)
	const metadata = "secret/metadata/web/shared/prod/db"
	s.Write("sys/move", `{"from": "secret/web/shared/dev/db", "to": "secret/web/shared/prod/db", "copy": true}`)
	s.expect(s.Op(engine.Read, metadata, ""), "environment:prod")
	s.expect(s.Must(engine.Write, metadata, &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{Environment: new("dev")}}), "other labels")
	s.CommitDirectly(func(tx *state.Tx) error {
		tx.Put(teams.Prefix+"web", &engine.Record{Index: teams.Team{Mount: "secret", Environments: []string{"prod"}}.Index()})
		return nil
	})
	s.Write(metadata, `{"environment": "prod"}`)
	s.Rejects(engine.Write, metadata, `{"environment": "dev"}`, "omit the labels")
}

// Identities have their own paths, which a rule for exactly the app's path does not match.
func TestDenyOfAnAppCoversItsIdentities(t *testing.T) {
	s := newService(t)
	lead := s.with("lead", `path "secret/*" { capabilities = ["read", "list"] }
path "sys/apps/web/*" { capabilities = ["create", "update"] }
path "sys/apps/web/orders/prod" { capabilities = ["deny"] }`)
	for environment, allowed := range map[string]bool{"dev": true, "prod": false} {
		if _, err := s.As(lead, engine.Write, "sys/apps/web/orders/"+environment+"/identities/x", `{"identity": "cert"}`); (err == nil) != allowed {
			t.Errorf("%s: %v", environment, err)
		}
	}
}

func TestRemovedGrantsAreStatedForAReplay(t *testing.T) {
	s := newService(t)
	for i, remove := range []func(){
		func() {
			s.Write("secret/destroy/web/orders/dev/config", `{"versions": [2]}`)
			s.Write(dev, `{"rollback": 1}`)
		},
		func() { s.Write(dev, `{"unset": "URL"}`) },
		func() { s.Op(engine.Delete, "secret/metadata/web/orders/dev/config", "") },
	} {
		s.Op(engine.Write, dev, setURL)
		s.Write(dev, `{"unset": "URL", "dry_run": true}`)
		remove()
		if n := strings.Count(s.AuditText(), "write /sys/apps/web/orders/dev?unset_reference_to="); n != i+1 {
			t.Errorf("%d statements after %d removals", n, i+1)
		}
	}
}
