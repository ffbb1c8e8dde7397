package scenarios_test

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestWhatVoidsAnApproval(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		change func(o *office, r request)
		want   string
	}{
		"use":            {func(_ *office, r request) { r.unwrap() }, "already used"},
		"new version":    {func(o *office, _ request) { o.JSON(write, secretPath, `{"data": {"a": "b"}}`) }, "only one version"},
		"denial":         {func(o *office, r request) { o.carol.JSON(write, r.path+"/deny", "") }, "was denied"},
		"cancellation":   {func(_ *office, r request) { r.JSON(remove, r.path, "") }, "not valid"},
		"expiration":     {func(o *office, _ request) { o.Node.Clock = o.Node.Clock.Add(24 * time.Hour) }, "not valid"},
		"left the group": {func(o *office, _ request) { o.members("carol") }, "further approval"},
		"disabled":       {func(o *office, _ request) { o.JSON(write, "identity/entity/name/bob", `{"disabled": true}`) }, "further approval"},
		"revocation":     {func(_ *office, r request) { r.JSON(write, "auth/token/revoke-self", "") }, "no valid token"},
		"lost policy":    {func(o *office, _ request) { o.JSON(remove, "sys/policies/acl/reader", "") }, "no policy allows"},
		"more approvers": {func(o *office, _ request) {
			o.JSON(write, "sys/approval-requirements/secret", `{"approvers": ["carol"]}`)
		}, "have changed"},
		"new secret": {func(o *office, _ request) {
			o.Node.Clock = o.Node.Clock.Add(time.Second)
			o.JSON(remove, "secret/metadata/prod/root", "")
			o.JSON(write, secretPath, `{"data": {"a": "b"}}`)
		}, "only one version"},
	} {
		t.Run(name, func(t *testing.T) {
			o := newOffice(t)
			o.policy("reader", `path "secret/*" { capabilities = ["read"] }`)
			r := ask(login(o.alice, "auth/token/create", `{"policies": ["reader"]}`), read, secretPath, "").approvedBy(o.bob)
			c.change(o, r)
			r.fails(c.want)
		})
	}
}

func TestApprovedChange(t *testing.T) {
	o := newOffice(t)
	o.policy("writer", `path "secret/data/*" { capabilities = ["create", "update", "read"]
		control_group = { factor "second" { controlled_capabilities = ["create"] identity { group_names = ["security"] approvals = 1 } } } }`)
	writer := login(o.Stage, "auth/token/create", `{"policies": ["writer"], "type": "batch"}`)
	r := ask(writer, write, "secret/data/new", `{"data": {"user": "app"}}`)
	o.Rejects(read, "secret/data/new", "", "no secret")
	for caller, want := range map[*coretest.Stage]string{o.bob: `{"value":{"object":{"user":"app"}}}`, o.alice: ""} {
		if got := caller.JSON(read, r.path, "")["input"]; got != want {
			t.Errorf("got the input %s, want %s", got, want)
		}
	}
	o.Person("dave", "default").Rejects(read, r.path, "", "no such approval request")
	r.Rejects(write, "sys/wrapping/rewrap", r.token, "cannot be rewrapped")
	r.approvedBy(o.bob)
	o.alice.Rejects(write, r.path+"/run", "", "no such approval request")
	for range 2 { // a retry gets the stored response
		retry := o.WithToken("").Request(write, "sys/wrapping/unwrap", text(r.token))
		retry.IdempotencyKey = "key"
		if out, err := o.Do(retry); err != nil || out.(*conclavev1.PutResponse).Version.Version != 1 {
			t.Fatalf("got %v, %v", out, err)
		}
	}
	r.fails("already used")
	writer.JSON(write, "secret/data/new", `{"data": {"user": "other"}}`) // only the creation is controlled
}

func TestControlGroupsCannotBeShed(t *testing.T) {
	o := newOffice(t)
	o.JSON(write, "secret/data/plain", `{"data": {"a": "b"}}`)
	o.policy("broad", `path "*" { capabilities = ["read", "update"] }`)
	o.policy("controlled", `path "secret/data/plain" { capabilities = ["read"] `+controlGroup+` }
		path "sys/breakglass/*" { capabilities = ["read", "sudo"] `+controlGroup+` }
		path "identity/*" { capabilities = ["create", "update", "sudo"] `+controlGroup+` }`)
	dave := o.Person("dave", "broad", "controlled")
	dave.Rejects(write, "auth/token/create", `{"policies": ["broad"]}`, "controlled")
	dave.Rejects(write, "sys/sharing/secret/plain", `{"with": "bob"}`, "must not require approval")
	dave.Rejects(read, "sys/breakglass/settings", "", "requires approval")
	dave.Rejects(read, "sys/breakglass/orders/x", "", "no such order")
	// Granting a policy that one does not hold takes sudo, which the approval includes.
	ask(dave, write, "identity/entity/name/erin", `{"policies": ["other"]}`).approvedBy(o.bob).unwrap()
}

func TestDenyRuleStopsAnApprover(t *testing.T) {
	o := newOffice(t)
	o.policy("none", `path "sys/control-group/*" { capabilities = ["deny"] }`)
	o.Person("bob", "none").Rejects(write, ask(o.alice, read, secretPath, "").path+"/approve", "", "a policy denies")
}

func TestRequirements(t *testing.T) {
	o := newOffice(t)
	const bob = `{"approvers": ["bob"]}`
	o.Rejects(write, "sys/approval-requirements/"+secretPath, bob, "without data/")
	o.Rejects(write, "sys/approval-requirements/secret", `{"approvers": ["bob", "bob"], "approvals": 2}`, "at most 1")
	o.Rejects(write, requirementPath, bob, "requires approval")
	o.Rejects(remove, requirementPath, "", "requires approval")
	ask(o.alice, remove, requirementPath, "").approvedBy(o.bob).unwrap()
	o.JSON(read, secretPath, "")

	o.JSON(write, "sys/mounts/old", `{"type": "kv-v1"}`)
	o.JSON(write, "old/prod/db", `{"a": "b"}`)
	o.JSON(write, "old/production", `{"a": "b"}`)
	o.JSON(write, "sys/approval-requirements/old/prod", bob)
	o.JSON(read, "old/production", "")
	r := ask(o.alice, read, "old/prod/db", "").approvedBy(o.bob)
	o.JSON(write, "old/prod/db", `{"a": "c"}`)
	r.fails("only one version")
	ask(o.alice, write, "sys/remount", `{"from": "old", "to": "moved"}`).approvedBy(o.bob).unwrap()
	o.JSON(write, "sys/mounts/moved/tune", `{"options": {"version": "2"}}`)
	o.Rejects(read, "moved/data/prod/db", "", "requires approval")
}

func TestRequestIntoANamespace(t *testing.T) {
	o := newOffice(t)
	o.JSON(write, "sys/namespaces/team", "{}")
	o.policy("team", `path "team/sys/mounts/*" { capabilities = ["create", "update"] `+controlGroup+` }`)
	dave := o.Person("dave", "team")
	dave.Namespace, o.bob.Namespace = "team", "team"
	ask(dave, write, "sys/mounts/apps", `{"type": "kv"}`).approvedBy(o.bob).unwrap()
	o.JSON(read, "team/sys/mounts/apps", "")
}

func TestOpenRequestsAreLimited(t *testing.T) {
	o := newOffice(t)
	for range 32 {
		ask(o.alice, read, secretPath, "")
	}
	r := o.alice.Request(read, secretPath, text(""))
	r.Approval.Mode = approval.Wrap
	if _, err := o.Do(r); !fault.Is(err, fault.Exhausted) {
		t.Errorf("got %v, want the limit", err)
	}
	ask(o.Stage, read, secretPath, "")
}

// Policy analysis needs the field control_group to tell approved requests from denied ones.
func TestApprovedRequestsAreAudited(t *testing.T) {
	o := newOffice(t)
	o.policy("controlled", `path "secret/*" { capabilities = ["update"] `+controlGroup+` }`)
	value := state.NewID()
	r := ask(o.Person("dave", "controlled"), write, secretPath, fmt.Sprintf(`{"data": {"password": %q}}`, value))
	o.bob.JSON(read, r.path, "")
	r.approvedBy(o.bob).unwrap()
	var log []byte
	files, _ := filepath.Glob(filepath.Join(o.AuditDir, "*"))
	for _, file := range files {
		part, _ := os.ReadFile(file) // some are directories
		log = append(log, part...)
	}
	for text, want := range map[string]bool{"control_group": true, "bob (" + o.entity("bob") + ")": true, value: false} {
		if bytes.Contains(log, []byte(text)) != want {
			t.Errorf("the audit log contains %q: %t", text, !want)
		}
	}
}
