package govern_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	t.Parallel()
	o := startOutside(t)
	coretest.InVirtualTime(t, func(t *testing.T) { test(t, newWorld(t, o)) })
}

// Guards must not keep responders from their work.
func TestOrdersLockNobodyOut(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		said := w.Activate(scenario.Statement(byLabel, order.Disable))
		w.Rejects(engine.Delete, "sys/mounts/flat", "", "break-glass order")
		w.Snapshot()
		w.Op(engine.Write, "sys/leases/revoke-prefix/secret", "")
		w.Op(engine.Write, "auth/token/revoke-accessor", `{"accessor": "`+w.token.Accessor+`"}`)
		w.Op(engine.Write, "sys/rotation/rotate/secret/ci/dev", "")
		w.Op(engine.Write, "sys/rotation/policies/dev", `{"path": "secret/*", "environment": "dev", "max_age": "30d", "rotator": "generate"}`)
		w.Alice.Op(engine.Write, "sys/rotation/rotate/secret/ci/prod", "")
		w.Store("web/dev", "overwritten")
		if out := w.MustRestore(new(snapshot.Request), w.archive); out.Skipped != 3 || out.Different != 1 {
			t.Errorf("a restore must skip only the blocked secrets: %v", out)
		}
		w.Finish(said)
		w.Undo(said)
		w.Op(engine.Delete, "sys/mounts/flat", "")
	})
}

// The order names the mount's ID, which a new mount at the same path does not have.
func TestRestoreJudgesTheSavedSecret(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		quarantineByPath(w)()
		w.Alice.Op(engine.Write, "sys/remount", `{"from": "secret", "to": "aside"}`)
		w.Alice.Op(engine.Write, "sys/mounts/secret", `{"type": "kv-v2"}`)
		if _, err := w.callers[0].RestoreWith(&snapshot.Request{Secret: "secret/ci/prod"}, w.archive); !fault.Is(err, fault.Denied) {
			t.Errorf("got %v, want a denial", err)
		}
		w.callers[0].MustRestore(&snapshot.Request{Secret: "secret/ci/dev"}, w.archive)
	})
}

func TestOrderCoversASealedNamespace(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		w.In("team").NewNamespace("inner")
		w.Activate(scenario.Statement("namespace=team/inner path=secret/k", order.Disable))
		w.NamespaceShares("team")
		w.Rejects(engine.Write, "sys/namespaces-seal/team", "", "break-glass order")
		w.Alice.SealNamespace("team")
		w.Rejects(engine.Delete, "sys/namespaces/team", "", "break-glass order")
	})
}

func TestKeyHoldersDeleteAProtectedNamespace(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		byRequirement(true)(w)()
		w.NamespaceShares("team")
		w.SealNamespace("team")
		root := w.By(w.Init.RootToken)
		root.Rejects(engine.Delete, "sys/namespaces/team", "", "has protected secrets")
		if err := w.RewriteToken(w.token.Accessor, func(r *peerv1.TokenRecord, _ *engine.Index) { r.Path = token.GeneratedRoot }); err != nil {
			t.Fatal(err)
		}
		w.callers[0].Op(engine.Delete, "sys/namespaces/team", "")
	})
}

// Only the routes that record readers counted as reads.
func TestEmergencyAccessRotatesExportedKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Op(engine.Write, "auth/token/roles/on-call", `{"allowed_policies": "all"}`)
		said := w.Propose(&conclavev1.OrderStatement{Actions: []string{order.Access}, Role: "on-call", TtlSeconds: 600})
		w.Bob.Approve(said)
		w.Carol.Approve(said)
		responder := w.By(w.Alice.Op(engine.Write, "sys/breakglass/access/"+said.Id, "").Text("token"))
		responder.Op(engine.Read, "transit/export/encryption-key/prod", "")
		responder.Op(engine.Write, "sys/move", `{"from": "secret/ci/dev", "to": "secret/ci/copy", "copy": true}`)
		w.Advance(10 * time.Minute)
		w.Finish(said)
		for _, path := range []string{"transit/keys/prod", "secret/ci/dev", "secret/ci/copy"} {
			if got := fmt.Sprint(w.TargetsOf(said)); !strings.Contains(got, path) {
				t.Errorf("%s is not among the targets: %s", path, got)
			}
		}
	})
}

func TestAccessWhoFollowsDeclarations(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		const writes = `capabilities = ["update", "delete", "sudo"] }` + "\n"
		for rules, want := range map[string]string{
			`path "team/sys/remount" {` + writes:       "read change",
			`path "team/sys/mounts/secret" {` + writes: "change",
			`path "sys/namespaces/team" {` + writes:    "change",
			`path "team/secret/history/*" {` + writes:  "change",
			`path "team/sys/mounts/other" {` + writes:  "",
			`path "sys/remount" {` + writes:            "",
			`path "team/secret/history/*" {` + writes + `path "team/secret/data/*" { capabilities = ["deny"] }`: "",
		} {
			w.Policy("all", rules)
			got := ""
			for _, g := range w.Must(engine.Read, "sys/access/who/team/secret/ci/prod", new(conclavev1.CallRequest)).(*conclavev1.AccessWho).Grants {
				if strings.Contains(g.Identity, w.token.Accessor) {
					got += strings.Join(g.Access, " ")
				}
			}
			if got != want {
				t.Errorf("%s: got %q, want %q", rules, got, want)
			}
		}
	})
}

func TestHistoryObeysRulesForData(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for paths, allowed := range map[[2]string]bool{
			{"secret/*", "secret/data/ci/prod"}:   false,
			{"secret/*", "secret/data/ci/dev"}:    true,
			{"secret/history/*", "secret/data/*"}: true,
		} {
			w.Policy("all", fmt.Sprintf(`path %q { capabilities = ["update"] }`+"\n"+`path %q { capabilities = ["read"] }`, paths[0], paths[1]))
			if _, err := w.callers[0].Try(engine.Write, "secret/history/ci/prod", "{}"); fault.Is(err, fault.Denied) == allowed {
				t.Errorf("update on %s and read on %s: %v", paths[0], paths[1], err)
			}
		}
	})
}

// Each route had to remember to ask for the reserve.
func TestFullDiskBlocksNoWithdrawal(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, ssh.Engine()).Unseal()
	alice, bob := s.Person("alice"), s.Person("bob")
	s.Store("root", "first")
	for _, w := range [][2]string{
		{"sys/approval-requirements/secret/root", `{"approvers": ["bob"]}`},
		{"identity/entity/name/eve", "{}"},
		{"identity/oidc/key/k", `{"algorithm": "EdDSA"}`},
		{"sys/mounts/ssh", `{"type": "ssh"}`},
		{"ssh/config/ca", `{"key_type": "ed25519"}`},
		{"ssh/roles/user", `{"key_type": "ca", "allow_user_certificates": true, "allowed_users": "*"}`},
	} {
		s.Op(engine.Write, w[0], w[1])
	}
	s.Node.Full = true
	s.Op(engine.Write, "identity/entity/name/eve", `{"disabled": true}`)
	s.Op(engine.Write, "identity/oidc/key/k/rotate", `{"verification_ttl": 0}`)
	s.Op(engine.Write, "ssh/issue/user", `{"valid_principals": "alice", "key_type": "ed25519"}`)
	s.Rejects(engine.Write, "identity/entity/name/eve", `{"disabled": false}`, "full")
	s.Rejects(engine.Write, "identity/entity/name/eve", `{"disabled": true, "policies": ["more"]}`, "full")
	r := alice.Request(engine.Read, "secret/data/root", new(conclavev1.GetRequest))
	r.Approval.Mode = approval.Wrap
	out, err := s.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	id := out.(*conclavev1.WrapInfo).Accessor
	bob.JSON(engine.Write, "sys/approvals/"+id+"/approve", "{}")
	alice.JSON(engine.Write, "sys/approvals/"+id+"/run", "{}")
	if !strings.Contains(s.AuditText(), `"withdraws"`) {
		t.Error("no audit record says that access was withdrawn")
	}
}

func TestRedactedPathsStayDistinct(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Store("x:/y:one@z", "first")
	if text := s.AuditText(); strings.Contains(text, "one@z") || !strings.Contains(text, "unredacted_path") {
		t.Errorf("the path is not both redacted and hashed:\n%s", text)
	}
}

// Each of these can put a secret under an existing rotator.
func TestProtectCoversLabelsAndSchedules(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		byRequirement(true)(w)()
		w.Rejects(engine.Write, "sys/labels/secret", `{"owner": "other"}`, "requires approval")
		w.Rejects(engine.Write, "sys/rotation/pause/secret/ci/prod", `{"paused": false}`, "requires approval")
		w.Rejects(engine.Delete, "sys/rotation/policies/ci", "", "requires approval")
		w.Rejects(engine.Delete, "sys/rotation/exceptions/secret/ci/prod", "", "requires approval")
		w.Rejects(engine.Write, "sys/mounts/flat/tune", `{"options": {"version": "2"}}`, "requires approval")
		w.Op(engine.Write, "sys/mounts/flat/tune", `{"description": "harmless"}`)
		if err := w.RewriteToken(w.token.Accessor, func(r *peerv1.TokenRecord, _ *engine.Index) { r.Path = token.GeneratedRoot }); err != nil {
			t.Fatal(err)
		}
		w.callers[0].Op(engine.Delete, "sys/approval-requirements/secret/ci/prod", "")
	})
}

func TestQuarantinedCallerDisablesNobody(t *testing.T) {
	inWorld(t, func(_ *testing.T, w *world) {
		quarantineByLabel(w)()
		w.callers[0].Rejects(engine.Write, "identity/entity/name/bob", `{"disabled": true}`, "break-glass order")
	})
}
