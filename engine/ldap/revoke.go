package ldap

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// settling is how long a missing entry proves nothing: one name can stand for several servers.
	settling = time.Minute
	// Replication gets graceChecks pauses before the account is deleted on another server directly.
	graceChecks, gracePause = 10, 100 * time.Millisecond
	// sweepTimeout limits how long a server that hangs delays the response.
	sweepTimeout = 5 * time.Second
)

// progress is the engine.Call.Progress of a revocation.
type progress struct {
	// Acknowledged says that a server has deleted or changed the account's entry.
	Acknowledged bool  `json:"acknowledged"`
	Moved        moves `json:"moved"`
}

// revocation is one attempt to revoke a dynamic account. It succeeds when the server that created
// the account has applied deletion_ldif, and the account is on no configured server.
type revocation struct {
	account *editor
	records []record

	mu sync.Mutex
	progress
}

func deleteEffect(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	e, records, err := newEditor(call, data)
	r := &revocation{account: e, records: records, progress: progress{Moved: moves{}}}
	if err == nil && len(call.Progress) > 0 {
		err = json.Unmarshal(call.Progress, &r.progress)
	}
	return func(ctx context.Context, _ engine.Fence) (err error) {
		outcome := r.run(ctx)
		call.Progress, err = json.Marshal(r.progress)
		return cmp.Or(outcome, err)
	}, err
}

func (r *revocation) run(ctx context.Context) error {
	e := r.account
	err := e.client().Use(ctx, func(conn *directory.Conn) error {
		e.conn = conn
		return r.revokeFirst(e)
	})
	if e.conn == nil {
		return err
	}
	deleted, others := r.sweep(ctx, e.conn.Server)
	if deleted && others == nil { // that server may have passed the account on in the meantime
		_, others = r.sweep(ctx, "")
	}
	if err := cmp.Or(err, others); err != nil || r.Acknowledged || len(e.own(r.records)) == 0 {
		return err
	}
	if e.origin.Server != "" {
		e.call.Warn("No server has the account. If it was moved to where binddn cannot search, it still works")
	}
	e.call.Result = []byte("not found in the directory; if the account was moved to where binddn cannot search, it still works")
	return engine.Absent(e.call, e.origin.Created, settling, "the directory")
}

// revokeFirst applies deletion_ldif on the server that created the account, or else on the first
// that responds.
func (r *revocation) revokeFirst(e *editor) error {
	moved, searchErr := r.locate(e) // a failed search must not keep the other entries alive
	logins := e.presentLogins(moved)
	if err := cmp.Or(r.apply(e, moved, r.records), searchErr); err != nil {
		return err
	}
	if !e.maySendPassword() {
		e.call.Warn("The revocation was not verified, because url or the TLS settings have changed since the account was created")
		e.call.Result = []byte("not verified, because url or the TLS settings have changed; check that the account cannot bind")
		return nil
	}
	dn, err := e.bindsAs(logins)
	if dn != "" {
		return engine.Reject(fault.New(fault.Precondition, "deletion_ldif was applied, but the account can still bind; delete or disable %s in the directory", dn))
	}
	return err
}

// sweep removes the account from all servers but one, and reports whether any still had it. A
// server that is down is waited for, because a failure would delay all changes of the mount.
func (r *revocation) sweep(ctx context.Context, except string) (found bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()
	client := r.account.client()
	var had atomic.Bool
	failed := client.UseOthers(ctx, except, func(conn *directory.Conn) error {
		e := *r.account
		e.conn, e.call = conn, new(engine.Call) // the first server has given the warnings
		found, err := r.revokeOther(ctx, &e)
		had.CompareAndSwap(false, found)
		return err
	})
	return had.Load(), waitingFor(client, failed)
}

// waitingFor names the first server that has not confirmed a change, if any.
func waitingFor(client directory.Client, failed map[string]error) error {
	for _, server := range client.Servers() {
		if err := failed[server]; err != nil {
			return engine.Unconfirmed("waiting for the directory server %s: %s", server, fault.From(err).Msg)
		}
	}
	return nil
}

func (r *revocation) revokeOther(ctx context.Context, e *editor) (found bool, err error) {
	moved, found, err := r.find(e)
	for i := 0; found && len(r.account.call.Progress) == 0 && i < graceChecks && sleep.For(ctx, gracePause); i++ {
		moved, found, err = r.find(e)
	}
	isOrigin := e.conn.Server == e.origin.Server
	records := r.records
	switch {
	case err != nil:
		return found, err
	case isOrigin, e.origin.Server == "":
	case found: // a change to a stale copy of a group could overwrite newer changes
		records = e.own(records)
	default:
		return false, nil
	}
	if err := r.apply(e, moved, records); err != nil && (isOrigin || !directory.Declined(err)) { // a replica may be read-only
		return found, err
	}
	_, remains, err := r.find(e)
	if remains {
		err = fault.New(fault.Precondition, "it still has the account; check its replication")
	}
	return found, err
}

// find reports whether a server has an entry that deletion_ldif deletes, or accepts the password.
func (r *revocation) find(e *editor) (moved moves, found bool, err error) {
	if moved, err = r.locate(e); err != nil {
		return nil, false, err
	}
	for _, one := range moved.redirect(r.records) {
		if one.kind != "delete" {
			continue
		}
		if entry, err := e.conn.Read(one.dn); entry != nil || err != nil {
			return moved, entry != nil, err
		}
	}
	if !e.maySendPassword() {
		return moved, false, nil
	}
	dn, err := e.bindsAs(e.presentLogins(moved))
	return moved, dn != "", cmp.Or(err, e.target.bind(e.conn))
}

func (r *revocation) locate(e *editor) (moves, error) {
	r.mu.Lock()
	known := maps.Clone(r.Moved)
	r.mu.Unlock()
	moved, err := e.findMoved(known)
	r.mu.Lock()
	defer r.mu.Unlock()
	maps.Copy(r.Moved, moved)
	return moved, err
}

func (r *revocation) apply(e *editor, moved moves, records []record) error {
	applied, err := e.remove("deletion_ldif", moved.redirect(records))
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, own := range moved.redirect(e.own(records)) {
		r.Acknowledged = r.Acknowledged || slices.ContainsFunc(applied, func(a record) bool { return a.dn == own.dn })
	}
	return err
}

// own selects the records about the account itself, as opposed to its groups.
func (e *editor) own(records []record) []record {
	logins := foldedDNs(e.change.Logins, nil)
	return slices.DeleteFunc(slices.Clone(records), func(r record) bool {
		return r.kind != "delete" && !slices.Contains(logins, directory.Fold(r.dn))
	})
}

// maySendPassword keeps servers that were configured later from learning the account's password.
func (e *editor) maySendPassword() bool { return e.change.Destination == e.target.destination() }
