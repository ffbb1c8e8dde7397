package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// readOverHTTP reads like a Vault client, which would accept a request for approval too.
func (s service) readOverHTTP(path string, version uint32) (string, error) {
	r := s.Request(engine.Read, path, &conclavev1.GetRequest{Version: version})
	r.Edge, r.Approval.Mode = "http", approval.Wrap
	out, err := s.Do(r)
	stored, _ := out.(*conclavev1.GetResponse)
	return string(stored.GetValue().GetObject()), err
}

func (s service) mustReadOverHTTP(path string) string {
	s.Helper()
	data, err := s.readOverHTTP(path, 0)
	if err != nil {
		s.Fatal(err)
	}
	return data
}

func (s service) failsOverHTTP(path string, version uint32, kind fault.Kind, parts ...string) {
	s.Helper()
	data, err := s.readOverHTTP(path, version)
	if !fault.Is(err, kind) || data != "" {
		s.Errorf("reading %s returns %q and %v, want an error of the kind %s", path, data, err, kind)
	}
	s.expect(err, parts...)
}

// After a schedule had made a variable a reference, Vault clients got a success without it.
func TestVaultClientsGetReferences(t *testing.T) {
	s := newService(t)
	app := service{s.By(s.Token(&conclavev1.CreateTokenRequest{DisplayName: "program", Policies: []string{"app.web.orders.dev"}}).Token)}
	key := strings.Repeat("0123456789abcdef", 2)
	s.store(dev, "SESSION_KEY", key)
	s.Write("sys/apps/web/orders/dev/rotations/SESSION_KEY/schedule", `{"rotator": "random", "every": "30d"}`)
	s.Write(dev, setURL)
	s.expect(app.mustReadOverHTTP(config), `"SESSION_KEY":"`+key, `"URL":"canary-text:shared"`, `"KEY":"${PORT}"`)
	s.expect(s.Readers(target), "program 1")
	s.expect(s.Readers("secret/data/web/orders/dev/SESSION_KEY"), "program 1")
	isAudited := false
	for line := range strings.Lines(s.AuditText()) {
		isAudited = isAudited || strings.Contains(line, `"`+target+`"`) && strings.Contains(line, "implied_by") && strings.Contains(line, "program")
	}
	s.expect(isAudited, "true")
	s.expect(s.literals(0), `={"KEY":"${PORT}","PORT":"1"}`)

	r := s.Request(engine.Read, "secret/subkeys/web/orders/dev/config", new(conclavev1.SubkeysRequest))
	r.Edge = "http"
	names, err := s.Do(r)
	s.expect(fmt.Sprint(names, err), "SESSION_KEY", "URL")
}

func TestVaultClientsGainNoAccessThroughReferences(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	s.Write("identity/group/name/leads", `{}`)
	const all = `path "secret/data/*" { capabilities = ["read"] }` + "\n"
	for name, rules := range map[string]string{
		"none":   `path "secret/data/web/orders/*" { capabilities = ["read"] }`,
		"denied": all + `path "` + target + `" { capabilities = ["deny"] }`,
		"controlled": all + `path "` + target + `" {
			capabilities = ["read"]
			control_group = { factor "leads" { identity { group_names = ["leads"], approvals = 1 } } }
		}`,
	} {
		service{s.By(s.with(name, rules))}.failsOverHTTP(config, 0, fault.Denied, "URL refers to")
	}
	reader := service{s.By(s.with("all", all))}
	reader.mustReadOverHTTP(config)
	s.RequireApproval("secret/web/shared/dev/db")
	reader.failsOverHTTP(config, 0, fault.Denied, "URL refers to", "requires approval")
}

func TestVaultClientsGetNoIncompleteVariables(t *testing.T) {
	s := newServiceWithRoles(t)
	s.Write("sys/services/web/shared", `{}`)
	s.Write(target, `{"data": {"password": "shared"}}`)
	s.Write(dev, setURL)
	s.Write(dev+"/previews/pr", `{"set": [{"name": "PORT", "value": "2"}]}`)
	s.failsOverHTTP("secret/data/web/orders/dev/previews/pr", 0, fault.Precondition, "a preview inherits")
	s.breakTarget()
	s.failsOverHTTP(config, 0, fault.Precondition, "URL refers to", "is deleted")
	s.Write(dev, `{"unset": "URL"}`)
	s.failsOverHTTP(config, 1, fault.Precondition, "removed since: URL")
	s.Op(engine.Write, dev, fromRole("DB", shopRole, "postgres://db/shop"))
	s.failsOverHTTP(config, 0, fault.Precondition, "DB refers to", "a role issues")
}

func TestWritingBackAReadKeepsItsReferences(t *testing.T) {
	s := newService(t)
	s.Write(dev, setURL)
	read := `{"data": ` + strings.Replace(s.mustReadOverHTTP(config), `"PORT":"1"`, `"PORT":"2"`, 1) + `}`
	writer := s.By(s.with("writer", `path "secret/data/web/orders/*" { capabilities = ["update"] }
		path "secret/data/web/shared/*" { capabilities = ["read"] }`))
	writer.Rejects(engine.Write, config, read, "URL is a reference") // or it could test guesses
	s.Op(engine.Write, config, read)
	s.expect(s.literals(0), `"PORT":"2"`, "!URL")
	s.Write(target, `{"data": {"password": "rotated"}}`)
	s.expect(s.mustReadOverHTTP(config), "canary-text:rotated")
	s.Rejects(engine.Write, config, read, "URL is a reference")
}

// Including a set made every read of a working Vault client fail.
func TestVaultClientsGetSharedSets(t *testing.T) {
	s := newServiceWithSets(t)
	s.Write(dev, `{"include": "web/common", "grant": true}`)
	app := service{s.By(s.Token(&conclavev1.CreateTokenRequest{DisplayName: "program", Policies: []string{"app.web.orders.dev"}}).Token)}
	read := app.mustReadOverHTTP(config)
	s.expect(read, `"HOST":"common"`, `"URL":"http://common"`, `"PORT":"1"`, `!"port"`, "!web/common")
	s.expect(s.Readers("secret/data/web/common/dev/config"), "program 1")
	service{s.By(s.with("own", `path "secret/data/web/orders/*" { capabilities = ["read"] }`))}.failsOverHTTP(config, 0, fault.Denied, "web/common")

	writeBack := func() error {
		r := s.Request(engine.Write, config, &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(read)}}})
		r.Edge = "http"
		_, err := s.Do(r)
		return err
	}
	s.expect(writeBack(), "<nil>")
	s.Write(commonSet, `{"set": [{"name": "HOST", "value": "moved"}]}`)
	s.expect(writeBack(), "HOST comes from the shared set web/common")
	s.expect(app.mustReadOverHTTP(config), `"HOST":"moved"`, `"URL":"http://moved"`)
}
