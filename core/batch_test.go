package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What an operation learned outside of the cluster, such as the hash of a password, was kept under
// its question alone, so the next operation of the batch took it for its own.
func TestOperationsOfABatchLearnEachForItself(t *testing.T) {
	t.Parallel()
	s := scenario.New(t, userpass.WeakEngine()).Unseal()
	s.Op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	passwords := map[string]string{"ann": "correct horse battery", "bob": "staple tractor violin"}
	r := s.Request(engine.Write, "auth/userpass/users/ann", &conclavev1.UserpassUser{Password: passwords["ann"]})
	r.Ops = append(r.Ops, core.Op{Verb: engine.Write, Path: "auth/userpass/users/bob", Input: &conclavev1.UserpassUser{Password: passwords["bob"]}})
	if _, err := s.Do(r); err != nil {
		t.Fatal(fault.Detail(err))
	}
	for name := range passwords {
		for owner, password := range passwords {
			_, err := s.Do(s.Request(engine.Write, "auth/userpass/login/"+name, &conclavev1.UserpassLoginRequest{Password: password}))
			if (err == nil) != (name == owner) {
				t.Errorf("%s with the password of %s: %v", name, owner, err)
			}
		}
	}
}
