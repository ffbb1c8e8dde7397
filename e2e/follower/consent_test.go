package follower

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// awaitAlarm waits for an alarm that contains a text.
func (s *site) awaitAlarm(text string) {
	s.t.Helper()
	testwait.Eventually(s.t, func() error {
		status, err := s.Sys().Status(s.t.Context(), new(conclavev1.StatusRequest))
		if err == nil && !slices.ContainsFunc(status.Alarms, func(alarm string) bool { return strings.Contains(alarm, text) }) {
			err = fmt.Errorf("no alarm contains %q: %q", text, status.Alarms)
		}
		return err
	})
}

// events returns a field of each audit event with a path.
func (s *local) events(path, field string) (values []string) {
	s.t.Helper()
	_, err := audit.Read(filepath.Join(s.cluster.Dir, "n1", "audit"), func(r *audit.Record) error {
		for _, f := range r.Fields {
			if r.Kind == audit.Event && r.Path == path && f.Name == field {
				values = append(values, f.Value)
			}
		}
		return nil
	})
	if err != nil {
		s.t.Fatal(err)
	}
	return values
}

// An operator could copy all keys to a cluster of their own without anybody noticing.
func TestPairingRaisesAnAlarm(t *testing.T) {
	a, b, _ := paired(t)
	follower := a.must("read", "sys/dr/status", nil).text("partner")
	b.halt()
	a.must("delete", "sys/dr/partner", nil) // neither this nor a restart hides it
	a.restart()
	a.awaitAlarm(follower + " was paired as a follower")
	a.halt()
	if creators := a.events("sys/dr/paired", "token_creator"); len(creators) != 1 || creators[0] == "" {
		t.Errorf("the audit events name these creators of the token: %q", creators)
	}
}

// One operator could pair a follower, and so get all keys and fence the primary.
func TestPairingNeedsConsent(t *testing.T) {
	a, b, _ := two(t)
	const attempt, update = "sys/dr/consent/attempt", "sys/dr/consent/update"
	token := func() (follow fields, nonce string) {
		out := a.must("write", "sys/dr/token", nil)
		return fields{"token": out.text("token")}, out.text("consent_nonce")
	}
	a.refuses("", "write", attempt, nil)
	a.refuses("require_consent", "write", "sys/dr/config", fields{"require_consent": false})

	// Consent applies to one token.
	replaced, stale := token()
	b.refuses("key holders", "write", "sys/dr/follow", replaced)
	_, granted := token()
	a.refuses("a different operation", "write", update, fields{"key": a.shares[0], "nonce": stale})
	a.agree(update, granted)
	canceled, _ := token()
	b.refuses("key holders", "write", "sys/dr/follow", canceled)
	a.must("delete", attempt, nil)
	b.refuses("", "write", "sys/dr/follow", canceled)

	valid, nonce := token()
	if out := a.must("read", attempt, nil); out.text("nonce") != nonce {
		t.Errorf("the ceremony is %v", out)
	}
	a.refuses("", "write", update, fields{"key": b.shares[0], "nonce": nonce})
	a.must("write", update, fields{"key": a.shares[4], "nonce": nonce})
	b.refuses("key holders", "write", "sys/dr/follow", valid)
	anonymous := a.as("")
	anonymous.agree(update, nonce)
	b.must("write", "sys/dr/follow", valid)
	b.catchesUp()

	a.halt()
	want := []string{"pairing agreed", "pairing agreed"}
	if got := a.events("sys/dr/consent", "consent"); !slices.Equal(got, want) {
		t.Errorf("the audit events are %q, want %q", got, want)
	}
}
