package database

import (
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// The error for the retired password suggested verify_connection=false, which then replaced the
// only copy of the rotated one.
func TestRotatedPasswordIsReplacedOnlyByOneThatWorks(t *testing.T) {
	t.Parallel()
	m, f := mounted(t)
	call(t, m, engine.Write, "rotate-root/db", &conclavev1.DatabaseRotateRootRequest{WithoutBackup: true})
	unverified := proto.CloneOf(settings)
	unverified.VerifyConnection = new(false)
	for name, in := range map[string]*conclavev1.DatabaseConfig{
		"the setup": settings, "unverified": unverified, "no password": {Username: "app", VerifyConnection: new(false)},
	} {
		if _, err := m.Call(engine.Write, "config/db", in); err == nil || !strings.Contains(err.Error(), "omit password") {
			t.Errorf("%s: %v", name, err)
		}
	}
	call(t, m, engine.Write, "config/db", &conclavev1.DatabaseConfig{Username: "root", AllowedRoles: []string{"app"}})
	if _, _, err := m.Lease(engine.Read, "creds/app", none); err != nil {
		t.Error(err)
	}
	f.accounts["root"] = fakeAccount{password: "reset"}
	call(t, m, engine.Write, "config/db", &conclavev1.DatabaseConfig{Password: "reset"})
}
