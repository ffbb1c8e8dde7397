package lifecycle_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// After Vault's userpass took the path, a reset went to Vault's user and left the lost key valid.
func TestResetFollowsAMovedMethod(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	invited(r.Stage, "ada", "operator").accepted()
	invited(r.Stage, "sam", "").accepted()
	invited(r.Stage, "ben", "operator")
	r.Op(engine.Write, "sys/remount", `{"from": "auth/userpass", "to": "auth/moved"}`)
	r.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	r.Op(engine.Write, "auth/userpass/users/ada", `{"password": "violet sofa in the rain"}`)
	for name, options := range map[string]string{"ada": "operator reset", "sam": "reset", "ben": "operator reset"} {
		if path := invited(r.Stage, name, options).accepted().invitation.Invitee.AuthPath; path != "moved" {
			t.Errorf("%s was reset at %s", name, path)
		}
	}
}

func TestResetSparesAnImportedNamesake(t *testing.T) {
	t.Parallel()
	r := withUserpass(t)
	invited(r.Stage, "ada", "operator").accepted()
	for _, c := range r.Must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)).(*conclavev1.ListCertificatesResponse).Certificates {
		if c.Name == "ada" {
			r.Op(engine.Delete, "sys/certificates/"+c.Serial, "")
		}
	}
	r.Op(engine.Write, "sys/remount", `{"from": "auth/userpass", "to": "auth/moved"}`)
	r.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass", "config": {"imported_from": "auth_userpass_1"}}`)
	r.Op(engine.Write, "auth/userpass/users/ada", `{"password": "violet sofa in the rain"}`)
	r.Rejects(engine.Write, invitationsPath, `{"name": "ada", "replace": true}`, "--path moved")
	if path := invited(r.Stage, "ada", "operator reset").invitation.Invitee.AuthPath; path != "moved" {
		t.Errorf("ada was reset at %s", path)
	}
}
