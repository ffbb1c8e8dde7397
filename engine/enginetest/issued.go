package enginetest

import (
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// Caller is an engine.Identity for Mount.From.
type Caller struct {
	Is engine.Holder
	// Values are those of identity templates, by their text, such as "identity.entity.name".
	Values map[string]string
}

// Holder returns Is.
func (c *Caller) Holder() engine.Holder { return c.Is }

// Value returns an entry of Values.
func (c *Caller) Value(r engine.Reference) string { return c.Values[r.Text] }

// Expire deletes the records whose deletion time has come, and returns their number.
func (m *Mount) Expire() int {
	tx := m.State.Begin()
	for path, x := range tx.Scan("", "") {
		if x.Purge && x.GoneAt <= m.Now().Unix() {
			tx.Delete(path)
		}
	}
	m.State.Commit(tx)
	return len(tx.Changes)
}

// checkIssued revokes all valid certificates in a transaction that it does not commit.
func (s *suite) checkIssued(t testing.TB) {
	t.Helper()
	if s.m.Engine.Credentials == nil || s.m.Engine.Credentials.Issued == nil {
		return
	}
	hooks := s.m.Engine.Credentials.Issued
	if hooks.Valid == nil || hooks.Revoke == nil || hooks.Revoked == nil || hooks.Unstored == nil {
		t.Errorf("Credentials.Issued needs all its functions")
		return
	}
	begin := func() *engine.Call { return &engine.Call{Now: s.m.Now(), Options: s.m.Options, Tx: s.m.State.Begin()} }
	call := begin()
	for c, err := range hooks.Valid(begin()) {
		if err != nil {
			t.Errorf("Issued.Valid: %v", err)
			return
		}
		if e, err := s.m.Entry(c.Name); err != nil || e == nil || c.Serial == "" || !c.Expires.After(call.Now) {
			t.Errorf("the valid certificate %q is not in the inventory, has no serial or has expired (error: %v)", c.Name, err)
		}
		for _, want := range []bool{false, true, true} {
			if revoked, err := hooks.Revoked(call, c); err != nil || revoked != want {
				t.Errorf("Issued.Revoked of %q is %t, want %t (error: %v)", c.Name, revoked, want, err)
			}
			if err := hooks.Revoke(call, c); err != nil {
				t.Errorf("Issued.Revoke of %q: %v", c.Name, err)
			}
		}
	}
	for c, err := range hooks.Valid(call) {
		t.Errorf("Issued.Valid yields a certificate after all were revoked: %v (error: %v)", c, err)
	}
}
