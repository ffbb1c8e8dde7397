package kv

import (
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/exposure"
)

const onlyItsIssuer = "another system issued this value (issued_by=elsewhere) and would not know a random one: replace the value manually, at its issuer"

func (s *secret) issuedElsewhere() bool {
	return s.customField(exposure.IssuedBy) == exposure.Elsewhere
}

func (s *secret) describeIssuer(out *engine.Entry) {
	if s.issuedElsewhere() {
		out.IssuedElsewhere, out.NotGenerable = true, onlyItsIssuer
	}
	if n, err := strconv.ParseUint(s.customField(exposure.RetiredVersion), 10, 32); err == nil && uint32(n) < out.Version {
		out.RetiredVersion = uint32(n)
	}
}

// clearDeadline removes an expiration that only asked for the value to be replaced.
func (e *edit) clearDeadline(next class.Value) error {
	if e.index.Expires == 0 || e.customField(exposure.ReplaceBy) != time.Unix(e.index.Expires, 0).UTC().Format(time.RFC3339) {
		return nil
	}
	i, _, err := e.earlier(next)
	if err == nil && i < 0 {
		e.index.Expires = 0
	}
	return err
}
