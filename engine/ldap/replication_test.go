package ldap_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/ldaptest"
)

func TestReplication(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		readOnly bool
		test     func(*world, *ldaptest.Pair)
	}{
		"read-only replica": {true, laggingReplica}, "creating server is down": {false, originIsDown},
		"renamed on the other server": {false, renamedElsewhere}, "locked on the other server": {false, lockedElsewhere},
		"compromised password": {false, leakedElsewhere},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := ldaptest.Replicated(t, c.readOnly)
			run(t, p.A, map[string]func(*world){"paused": func(w *world) {
				w.Succeeds(write, "ldap/config", fields{"url": p.A.PlainURL + "," + p.B.PlainURL, "bindpass": w.BindPassword})
				c.test(w, p)
			}})
		})
	}
}

// isWaiting revokes a lease, and expects it to stay ending without a failure.
func (w *world) isWaiting(cause string, lease fields) {
	w.Helper()
	w.FailsWith(cause, write, "sys/leases/revoke", lease)
	w.FailsWith("continues automatically", write, "sys/leases/revoke-prefix/ldap", nil)
	w.FailsWith(cause, write, "sys/leases/lookup", lease)
	listed := w.Succeeds(read, "sys/leases", nil)["leases"].([]any)[0].(fields)
	w.expect(fmt.Sprint(listed, " waits"), listed["state"] == "ending" && listed["error"] == "" && strings.Contains(fmt.Sprint(listed["waiting"]), cause))
	w.expect("it is not irrevocable", w.Succeeds(read, "sys/leases", fields{"type": "irrevocable"})["lease_count"] == 0.0)
}

func (w *world) awaitRevoked(p *ldaptest.Pair, dn, password string) {
	w.Helper()
	w.eventually("the revocation completes", func() bool { return w.Succeeds(read, "sys/leases/count", nil)["lease_count"] == 0.0 })
	w.expect("the account binds on neither server", !p.A.Accepts(dn, password) && !p.B.Accepts(dn, password))
}

func laggingReplica(w *world, p *ldaptest.Pair) {
	dn, password, lease := w.issue(w.DynamicRole())
	renamed := w.move(dn, "cn=r"+w.name, ldaptest.People)
	w.AddUserAt(dn, "n"+w.name, w.password)
	p.Await(p.A, p.B)
	p.Pause()
	w.isWaiting("still has the account", lease)
	w.expect("only the replica has the account", !p.A.Exists(renamed) && p.B.Accepts(renamed, password))
	p.Resume()
	w.awaitRevoked(p, renamed, password)
	w.expect("no attempt has deleted the entry that took its DN", p.A.Exists(dn))
}

func originIsDown(w *world, p *ldaptest.Pair) {
	p.Pause()
	dn, password, lease := w.issue(w.DynamicRole())
	p.A.Process.Stop()
	w.clock.ahead.Add(int64(10 * time.Minute))
	w.isWaiting(strings.TrimPrefix(p.A.PlainURL, "ldap://"), lease)
	p.A.Process.Start()
	p.Resume()
	p.Await(p.A, p.B)
	w.awaitRevoked(p, dn, password)
}

func renamedElsewhere(w *world, p *ldaptest.Pair) {
	dn, password, lease := w.issue(w.DynamicRole())
	p.Await(p.A, p.B)
	p.Pause()
	renamed := (&world{Directory: p.B}).move(dn, "cn=r"+w.name, ldaptest.People)
	w.Succeeds(write, "sys/leases/revoke", lease)
	w.expect("the account binds on neither server", !p.A.Accepts(dn, password) && !p.B.Accepts(renamed, password))
	p.Resume()
	p.Await(p.A, p.B)
	p.Await(p.B, p.A)
	w.awaitRevoked(p, renamed, password)
}

func lockedElsewhere(w *world, p *ldaptest.Pair) {
	w.manage()
	p.Await(p.A, p.B)
	p.Pause()
	p.B.Disable(w.dn)
	w.clock.ahead.Add(int64(61 * time.Minute))
	w.eventually("the rejected rotation raises an alarm", w.clock.alarmed.Load)
	p.Resume()
	p.Await(p.B, p.A)
	w.expect("the account is locked on both servers", !p.A.Accepts(w.dn, w.current()) && !p.B.Accepts(w.dn, w.current()))
}

// The rotation was verified on one server, while the other accepted the leaked password.
func leakedElsewhere(w *world, p *ldaptest.Pair) {
	leaked := w.manage()
	p.Await(p.A, p.B)
	p.Pause()
	w.Succeeds(write, "sys/rotation/rotate/ldap/static-role/app", fields{"compromised": true})
	state := func() fields {
		w.clock.ahead.Add(int64(time.Second))
		return w.Succeeds(read, "sys/rotation/why/ldap/static-role/app", nil)["state"].(fields)
	}
	w.eventually("the rotation waits", func() bool { return strings.Contains(fmt.Sprint(state()), "check its replication") })
	p.Resume()
	w.eventually("the rotation finishes", func() bool { return state()["step"] == "" })
	w.expect("only the new password works", !p.B.Accepts(w.dn, leaked) && p.B.Accepts(w.dn, w.current()) && p.A.Accepts(w.dn, w.current()))
}
