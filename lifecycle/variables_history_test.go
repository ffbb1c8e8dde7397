package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
)

func (s service) deploy(times int) {
	for i := range times {
		s.Op(engine.Patch, config, fmt.Sprintf(`{"data": {"RELEASE": "%d"}}`, i))
	}
}

func TestRollbackOfOneVariable(t *testing.T) {
	s := newService(t)
	s.Op(engine.Write, dev, setURL)
	s.Write(dev, `{"unset": "URL", "set": [{"name": "PORT", "value": "2"}]}`)
	s.deploy(15)
	s.expect(s.Op(engine.Read, dev+"/history", `{"variable": "PORT"}`), "version:3", "!RELEASE", "!incomplete")
	s.expect(s.Write(dev, `{"restore": "PORT"}`), "changed:[PORT]", "value_version:1")
	s.expect(s.literals(0), `"PORT":"1","RELEASE":"14"`)
	s.Rejects(engine.Write, dev, `{"restore": "URL"}`, "confirm that")
	s.expect(s.Write(dev, `{"restore": "URL", "grant": true}`), "added:[URL]", "granted:["+target+"]")
	s.Rejects(engine.Write, dev, `{"restore": "KEY"}`, "no earlier value")
	s.Rejects(engine.Write, dev, `{"restore": "URL", "restore_version": 1}`, "has no variable")
	s.Rejects(engine.Write, dev, `{"restore": "PORT", "restore_version": 5}`, "no longer kept")
	s.Rejects(engine.Write, dev, `{"restore": "PORT", "rollback": 1}`, "no other change")
	s.Write("secret/destroy/web/orders/dev/config", `{"versions": [17]}`)
	s.Rejects(engine.Write, dev, `{"restore": "RELEASE"}`, "from version 17, is deleted")
}

func TestHistoryAndNotesSurviveRestoresAndMoves(t *testing.T) {
	s := newService(t)
	s.deploy(3)
	s.Write(dev, `{"set": [{"name": "PORT", "value": "2"}]}`)
	s.deploy(15)
	s.Write(dev+"/annotate", `{"variable": "PORT", "note": "behind nginx"}`)
	saved := s.Snapshot()
	s.Op(engine.Delete, "secret/metadata/web/orders/dev/config", "")
	s.MustRestore(new(snapshot.Request), saved)
	s.expect(s.literals(5), `"PORT":"2","RELEASE":"2"`)
	s.Write("sys/move", `{"from": "secret/web/orders/dev/config", "to": "secret/web/orders/prod/config", "all_versions": true}`)
	s.expect(s.Write(prod, `{"restore": "PORT"}`), "changed:[PORT]", "value_version:1")
	s.expect(s.Op(engine.Read, "sys/variables/web/orders", ""), "behind nginx")
}

func TestRestoreReplacesChangedVariables(t *testing.T) {
	s := newService(t)
	saved := s.Snapshot()
	s.store(dev, "PORT", "2")
	s.MustRestore(new(snapshot.Request), saved)
	s.expect(s.literals(0), `"PORT":"1"`)
}

func TestAnnotationsNeedPermissions(t *testing.T) {
	s := newService(t)
	writer := s.with("writer", `path "secret/data/web/orders/*" { capabilities = ["read", "update"] }`)
	viewer := s.with("viewer", `path "secret/subkeys/web/orders/*" { capabilities = ["read"] }`)
	for input, want := range map[string]string{
		`"note": "<b>billing"`: "<nil>", `"declared": "credential"`: "<nil>", `"declared": "setting"`: "secret/metadata", `"declared": ""`: "secret/metadata",
		`"note": "a\nb"`: "the note", `"note": "` + strings.Repeat("x", 257) + `"`: "256",
	} {
		_, err := s.As(writer, engine.Write, dev+"/annotate", `{"variable": "KEY", `+input+`}`)
		s.expect(err, want)
		_, err = s.As(viewer, engine.Write, dev+"/annotate", `{"variable": "KEY", `+input+`}`)
		s.expect(err, "/web/orders/dev/config")
	}
	s.Rejects(engine.Write, dev+"/annotate", `{"variable": "NONE", "note": "x"}`, "no variable")
	s.Rejects(engine.Write, dev+"/annotate", `{"variable": "KEY", "declared": "x"}`, "must be setting")
	out, _ := s.As(viewer, engine.Read, "sys/variables/web/orders", "")
	s.expect(out, "note:<b>billing", "declared:credential", "version:1")
	s.Write(dev+"/annotate", `{"variable": "KEY", "note": "", "declared": "setting"}`)
	s.expect(s.Op(engine.Read, "sys/variables/web/orders", ""), "!billing", "declared:setting")
}
