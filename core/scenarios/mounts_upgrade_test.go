package scenarios_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const toVersion2 = `{"options": {"version": 2}}`

// hasVersion checks the field "a" of a version of a secret in the mount "old".
func hasVersion(s *scenario.Stage, path string, version int, want string) {
	s.Helper()
	out := s.Must(engine.Read, "old/data/"+path, &conclavev1.GetRequest{Version: uint32(version)}).(*conclavev1.GetResponse)
	if got := string(out.Value.GetObject()); !strings.Contains(got, `"`+want+`"`) || out.Version.Created.Seconds == 0 {
		s.Errorf("version %d of %s is %v, want %s", version, path, out, want)
	}
}

func plainMount(t *testing.T, names ...string) *scenario.Stage {
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/mounts/old", `{"type": "kv"}`)
	for _, name := range names {
		s.Op(engine.Write, "old/"+name, fmt.Sprintf("\n {\"a\": %q}", name))
	}
	return s
}

func TestUpgradeKeepsEverySecret(t *testing.T) {
	t.Parallel()
	names := []string{"app/db", "config", "data/x", "upgraded"}
	s := plainMount(t, names...)
	before := s.Node.Index()
	s.Op(engine.Write, "sys/mounts/old/tune", toVersion2)
	if s.Node.Index() != before+1 {
		t.Error("an upgrade is more than one transaction")
	}
	s.Op(engine.Write, "sys/mounts/old/tune", toVersion2)
	if got := s.Op(engine.Scan, "old/detailed-metadata", "")["key_info"].(map[string]any); len(got) != len(names) {
		t.Errorf("the mount has %v", got)
	}
	for _, name := range names {
		hasVersion(s, name, 0, name)
		s.Op(engine.Write, "old/data/"+name, `{"data": {"a": "new"}, "options": {"cas": 1}}`)
		hasVersion(s, name, 1, name)
		hasVersion(s, name, 2, "new")
	}
	if _, err := s.As("", engine.Write, "sys/mounts/old/tune", `{"options": {"version": 1}}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("back to version 1: %v", err)
	}
}

// After an upgrade, the rules for the old paths matched nothing.
func TestUpgradeKeepsDenies(t *testing.T) {
	t.Parallel()
	deny := func(paths ...string) (text string) {
		for _, path := range paths {
			text += fmt.Sprintf("path %q { capabilities = [\"deny\"] }\n", path)
		}
		return text
	}
	repeated := func(name string) (text string) {
		for _, kind := range []string{"data", "metadata", "delete", "undelete", "destroy", "subkeys"} {
			text += deny("old/" + kind + "/" + name)
		}
		return text
	}
	const approved = `path "old/prod/*" { capabilities = ["read"] control_group = { factor "a" { identity { group_names = ["a"] approvals = 1 } } } }`
	s := scenario.New(t).Unseal()
	for _, c := range []struct{ policy, lacks string }{
		{deny("old/prod/*"), "old/data/prod/*"},
		{deny("old/prod/*", "old/data/prod/*", "old/metadata/prod/*"), "old/destroy/prod/*"},
		{deny("old/prod/*", "old/+/prod/*"), "old/data/prod/*"}, // "old/*" would take precedence
		{deny("+/prod/db"), "+/data/prod/db"},
		{deny("old/{{identity.entity.name}}"), "old/data/{{identity.entity.name}}"},
		{deny("old/data/stored"), "old/data/data/stored"},
		{approved, "old/data/prod/*"},
		{deny("old/prod/*") + repeated("prod/*"), ""},
		{deny("old/prod/db", "old/prod/{{identity.entity.name}}") + repeated("prod/*"), ""},
		{deny("old/*", "ol*", "older/prod/*", "old/data/future/*"), ""},
	} {
		s.Op(engine.Write, "sys/mounts/old", `{"type": "kv"}`)
		s.Op(engine.Write, "old/data/stored", `{"a": "b"}`)
		s.Policy("staff", c.policy)
		if c.lacks == "" {
			s.Op(engine.Write, "sys/mounts/old/tune", toVersion2)
		} else {
			s.Rejects(engine.Write, "sys/mounts/old/tune", toVersion2, "the policy staff needs ")
			s.Rejects(engine.Write, "sys/mounts/old/tune", toVersion2, c.lacks)
			s.Op(engine.Read, "old/data/stored", "")
		}
		s.Op(engine.Delete, "sys/mounts/old", "")
	}
	s.NewNamespace("team").Op(engine.Write, "sys/mounts/old", `{"type": "kv"}`)
	s.Policy("staff", deny("team/old/prod/*"))
	s.Rejects(engine.Write, "team/sys/mounts/old/tune", toVersion2, "team/old/data/prod/*")
}

// A write of version 1 that committed after the upgrade would replace a secret with its versions.
func TestUpgradeOvertakesWrite(t *testing.T) {
	t.Parallel()
	s := plainMount(t, "x")
	s.Node.BeforeCommit = func() { s.Op(engine.Write, "sys/mounts/old/tune", toVersion2) }
	if _, err := s.As("", engine.Write, "old/x", `{"a": "late"}`); !fault.Is(err, fault.NotFound) {
		t.Errorf("the write: %v", err)
	}
	hasVersion(s, "x", 0, "x")
}

// A restore gives a mount its former settings. With its former type it could not read what was
// written since.
func TestArchiveFromBeforeAnUpgrade(t *testing.T) {
	t.Parallel()
	s := plainMount(t, "x", "y")
	archive := s.Snapshot()
	s.Op(engine.Write, "sys/mounts/old/tune", toVersion2)
	for _, name := range []string{"x", "y", "since"} {
		s.Op(engine.Write, "old/data/"+name, `{"data": {"a": "new"}}`)
	}
	if _, err := s.RestoreWith(&snapshot.Request{Secret: "old/x"}, archive); err != nil {
		t.Fatal(fault.Detail(err))
	}
	hasVersion(s, "x", 3, "x")
	if _, err := s.Restore(archive, false); err != nil {
		t.Fatal(fault.Detail(err))
	}
	hasVersion(s, "y", 0, "y")
	hasVersion(s, "since", 0, "new")
}

// A restore kept the present type of a mount even if that could not read the archive's records.
func TestArchiveFromAfterAnUpgrade(t *testing.T) {
	t.Parallel()
	s := plainMount(t, "x", "y")
	before := s.Snapshot()
	s.Op(engine.Write, "sys/mounts/old/tune", toVersion2)
	s.Op(engine.Write, "old/data/x", `{"data": {"a": "new"}}`)
	after := s.Snapshot()
	s.Op(engine.Delete, "sys/mounts/old", "")
	for _, archive := range [][]byte{before, after} {
		if _, err := s.Restore(archive, false); err != nil {
			t.Fatal(fault.Detail(err))
		}
	}
	hasVersion(s, "x", 2, "new")
	hasVersion(s, "y", 0, "y")
}

// A default TTL above the maximum was stored and never given.
func TestDefaultTTLAboveTheMaximum(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for at, kind := range map[string]string{"sys/mounts/x": "kv", "sys/auth/x": "approle"} {
		refused := func(path, input string) {
			if _, err := s.As("", engine.Write, path, input); !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), "max_lease_ttl") {
				t.Errorf("%s %s: %v", path, input, err)
			}
		}
		refused(at, `{"type": "`+kind+`", "config": {"default_lease_ttl": "40d"}}`)
		s.Op(engine.Write, at, `{"type": "`+kind+`", "config": {"default_lease_ttl": "1h", "max_lease_ttl": "2h"}}`)
		refused(at+"/tune", `{"default_lease_ttl": "3h"}`)
		refused(at+"/tune", `{"max_lease_ttl": "30m"}`)
		s.Op(engine.Write, at+"/tune", `{"default_lease_ttl": "40d", "max_lease_ttl": "40d"}`)
	}
}
