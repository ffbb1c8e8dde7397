package lifecycle_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/approle"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testmatch"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const adopt = `{"name": "production"}`

func setUpProfile(t *testing.T) *coretest.Stage {
	return coretest.New(t, coretest.Options{Engines: []engine.Engine{database.Engine()}, Methods: []engine.Engine{approle.Engine()}}).Unseal()
}

func defaultTTL(s *coretest.Stage, path string) uint64 {
	if strings.HasPrefix(path, "auth/") {
		return s.Must(engine.Read, "sys/"+path+"/tune", new(conclavev1.AuthMethodRequest)).(*conclavev1.AuthMethodConfig).DefaultLeaseTtl
	}
	return s.Must(engine.Read, "sys/mounts/"+path, new(conclavev1.ReadMountRequest)).(*conclavev1.Mount).Config.GetDefaultLeaseTtl()
}

func TestAdoptionDoesWhatThePreviewShows(t *testing.T) {
	t.Parallel()
	s := setUpProfile(t)
	s.JSON(engine.Write, "sys/auth/old", `{"type": "approle"}`)
	s.JSON(engine.Write, "sys/auth/tuned", `{"type": "approle", "config": {"default_lease_ttl": "8h"}}`)
	s.JSON(engine.Write, "sys/auth/short", `{"type": "approle", "config": {"max_lease_ttl": "10m"}}`)
	s.JSON(engine.Write, "sys/mounts/old", `{"type": "database"}`)
	before := s.Node.FSM.State().Index()
	preview := s.JSON(engine.Write, "sys/profile", `{"name": "production", "dry_run": true}`)
	if s.Node.FSM.State().Index() != before || preview["name"] != "" {
		t.Fatal("the preview has adopted the profile")
	}
	if done := s.JSON(engine.Write, "sys/profile", adopt); fmt.Sprint(done["changes"], done["kept"]) != fmt.Sprint(preview["changes"], preview["kept"]) {
		t.Errorf("previewed %v, did %v", preview, done)
	}
	s.JSON(engine.Write, "sys/auth/new", `{"type": "approle"}`)
	s.JSON(engine.Write, "sys/mounts/new", `{"type": "database"}`)
	for path, want := range map[string]uint64{"auth/old": 3600, "auth/tuned": 8 * 3600, "auth/short": 600, "auth/new": 3600, "old": 900, "new": 900} {
		if got := defaultTTL(s, path); got != want {
			t.Errorf("the default TTL of %s is %d, want %d", path, got, want)
		}
	}
	s.JSON(engine.Write, "auth/new/role/app", `{"role_id": "app", "bind_secret_id": true}`)
	id := s.JSON(engine.Write, "auth/new/role/app/secret-id", "")["secret_id"].(string)
	if login := s.Must(engine.Write, "auth/new/login", &conclavev1.AppRoleLoginRequest{RoleId: "app", SecretId: id}).(*conclavev1.LoginResponse); login.TtlSeconds != 3600 {
		t.Errorf("a login token lasts %d seconds", login.TtlSeconds)
	}
	s.JSON(engine.Write, "secret/data/unlabeled", `{"data": {"user": "app"}}`)
	if again := s.JSON(engine.Read, "sys/profile", ""); again["name"] != "production" || len(again["changes"].([]any)) != 0 {
		t.Errorf("after the adoption: %v", again)
	}
}

// The profile required labels in each new mount, which Vault's clients do not send.
func TestOnlyTheirOwnSettingMakesMountsRequireLabels(t *testing.T) {
	t.Parallel()
	const value = `{"data": {"user": "app"}}`
	s := setUpProfile(t)
	s.JSON(engine.Write, "sys/mounts/strict", `{"type": "kv-v2", "required_metadata": ["class", "owner", "environment"]}`)
	testmatch.Expect(t, s.JSON(engine.Write, "sys/profile", adopt), "name:production", "!require")
	s.JSON(engine.Write, "sys/mounts/new", `{"type": "kv-v2"}`)
	s.JSON(engine.Write, "new/data/a", value)
	if _, err := s.Do(s.Request(engine.Write, "strict/data/a", &conclavev1.CallRequest{Input: []byte(value)})); len(fault.MissingLabels(err)) != 3 {
		t.Errorf("a mount that required labels: %v", err)
	}
	s.JSON(engine.Write, "sys/labels/strict", `{"required": []}`)
	s.JSON(engine.Write, "strict/data/a", value)
}

// A policy for a class is more specific than one without labels, and would stop its rotations.
func TestProfileOverridesNoRotationPolicy(t *testing.T) {
	t.Parallel()
	s := setUpProfile(t)
	s.JSON(engine.Write, "sys/profile", adopt)
	s.Must(engine.Write, "secret/data/db", &conclavev1.PutRequest{
		Value:    &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte("first")}},
		Metadata: &conclavev1.Metadata{Class: conclavev1.Class_CLASS_PASSWORD.Enum()},
	})
	applies := func() any {
		return s.JSON(engine.Read, "sys/rotation/why/secret/db", "")["state"].(map[string]any)["policy"]
	}
	if got := applies(); got != "production-passwords" {
		t.Errorf("the policy is %v", got)
	}
	s.JSON(engine.Write, "sys/rotation/policies/zz-all", `{"max_age": "30d", "rotator": "generate"}`)
	if got := applies(); got != "zz-all" {
		t.Errorf("the policy is %v", got)
	}
}

func TestProfileCoversLaterNamespaces(t *testing.T) {
	t.Parallel()
	s := setUpProfile(t)
	s.JSON(engine.Write, "sys/profile", adopt)
	s.JSON(engine.Write, "sys/namespaces/team", "")
	team := *s
	team.Namespace = "team"
	team.JSON(engine.Write, "sys/mounts/db", `{"type": "database"}`)
	if got := defaultTTL(&team, "db"); got != 900 {
		t.Errorf("the default TTL of a new mount is %d", got)
	}
	defer s.RunJobs("profile")()
	testwait.Eventually(t, func() error {
		_, err := team.Do(team.Request(engine.Read, "sys/rotation/policies/production-passwords", new(conclavev1.RotationRequest)))
		return err
	})
}
