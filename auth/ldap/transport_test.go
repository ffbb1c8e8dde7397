package ldap_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/auth/ldap"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

// An ldap:// server got passwords without TLS unless starttls was set.
func TestTLSIsTheDefaultForRemoteServers(t *testing.T) {
	t.Parallel()
	ldaptest.CheckTransport(t, func() (func(fields) error, func() fields) {
		s := coretest.New(t, coretest.Options{Methods: []engine.Engine{ldap.Engine()}}).Unseal()
		s.Succeeds(write, "sys/auth/ldap", fields{"type": "ldap"})
		configure := func(in fields) error {
			_, err := s.Send(write, "auth/ldap/config", in)
			return err
		}
		return configure, func() fields { return s.Succeeds(engine.Read, "auth/ldap/config", nil) }
	})
}
