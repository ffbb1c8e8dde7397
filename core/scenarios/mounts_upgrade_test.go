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
