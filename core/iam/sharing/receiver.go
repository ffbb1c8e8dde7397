package sharing

import (
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ReceiverIDs are those by which a caller can have received a secret.
func ReceiverIDs(v *state.View, c *access.Caller) []string {
	switch {
	case c.Entity != nil:
		return append([]string{c.Entity.ID}, c.Entity.Merged...)
	case access.IsCertificate(c.Record):
		root, _ := v.In("")
		return []string{people.CertificatePrefix + access.FirstSerial(c.Record, root.Index(c.Record))}
	}
	return nil
}

// receiver resolves a name once, when the secret is shared, so its next holder gains nothing.
func (s *Store) receiver(call *engine.Call, tx *state.Tx, name string) (string, error) {
	m, err := s.people.Choose(tx, call.Now, name)
	if err != nil {
		return "", err
	}
	if m == nil {
		return "", fault.New(fault.Invalid, "unknown recipient: specify an entity, "+
			"a user of an auth method or a client certificate. Users of an identity provider must have logged in at least once")
	}
	return m.Reserve(tx, call.Now)
}
