package ldap

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/directory"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// retireStep makes sure that a leaked password no longer works.
func retireStep(_ context.Context, call *engine.Call, step engine.Rotation) error {
	r, exists, err := loadAccount(call.Tx, call.Path)
	if err != nil || !exists || !step.Compromised || r.Dn == "" {
		return err
	}
	call.Intent, err = intentOf(retirePassword, directory.Fold(r.Dn), &peerv1.LDAPPasswordChange{Record: call.Path, Dn: r.Dn})
	return err
}

// retirement is one attempt to verify that no server accepts a leaked password. Its exported fields
// are the engine.Call.Progress: no server is tested again, because failed binds lock an account.
type retirement struct {
	target  *target
	account *peerv1.LDAPAccountRecord

	mu       sync.Mutex
	Verified []string `json:"verified"`
	// Changed is the pwdChangedTime on the first server, and Works says that it accepts the new
	// password.
	Changed string `json:"changed"`
	Works   bool   `json:"works"`
}

// retireEffect never uses engine.Reject, because core would then give up.
func retireEffect(call *engine.Call, data []byte) (func(context.Context, engine.Fence) error, error) {
	change, account, err := rotation(call, data)
	if err != nil || account.Dn != change.Dn || account.Password == "" {
		return nothingToDo, err
	}
	r := &retirement{account: account}
	if r.target, err = lastTarget(call); err == nil && len(call.Progress) > 0 {
		err = json.Unmarshal(call.Progress, r)
	}
	return func(ctx context.Context, _ engine.Fence) (err error) {
		if r.previous() == "" {
			call.Warn("The previous password was not tested, because Conclave has not set it on these servers")
		}
		outcome := r.run(ctx)
		call.Progress, err = json.Marshal(r)
		return cmp.Or(outcome, err)
	}, err
}

// previous and current return "" for a password that the configured servers must not learn.
func (r *retirement) previous() string {
	return r.sendable(r.account.Previous, r.account.PreviousDestination)
}

func (r *retirement) current() string { return r.sendable(r.account.Password, r.account.Destination) }

func (r *retirement) sendable(password, destination string) string {
	if destination != r.target.destination() {
		return ""
	}
	return password
}

func (r *retirement) run(ctx context.Context) error {
	client := r.target.client()
	if len(r.Verified) == 0 {
		if err := client.Use(ctx, r.verifyFirst); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, sweepTimeout)
	defer cancel()
	verified := slices.Clone(r.Verified)
	failed := client.UseOthers(ctx, verified[0], func(conn *directory.Conn) error {
		if slices.Contains(verified, conn.Server) {
			return nil
		}
		return r.verifyOther(conn)
	})
	return waitingFor(client, failed)
}

func (r *retirement) verifyFirst(conn *directory.Conn) (err error) {
	// Active Directory accepts the previous password for an hour. Setting the current one again
	// makes that the previous one.
	var failure error
	if r.target.isAD() && r.current() != "" {
		failure = r.target.setPassword(conn, r.account.Dn, r.current())
	}
	if failure != nil && r.previous() == "" {
		return directory.Explain("revoke the previous password", failure)
	}
	if r.Changed, err = r.changedAt(conn); err != nil {
		return err
	}
	var leaked bool
	if leaked, r.Works, err = r.test(conn); leaked {
		return fault.Wrap(failure, fault.Precondition, "the directory still accepts the previous password; "+
			"Active Directory stops after an hour, and OpenLDAP when it is removed from rootpw")
	}
	if err == nil {
		r.Verified = []string{conn.Server}
	}
	return err
}

var errBehind = fault.New(fault.Precondition, "it may still accept the previous password; check its replication")

// verifyOther does not bind on a server that is known to lag. A failed bind changes the stale
// entry, which replication could then prefer.
func (r *retirement) verifyOther(conn *directory.Conn) error {
	if changed, err := r.changedAt(conn); err != nil || changed < r.Changed {
		return cmp.Or(err, error(errBehind))
	}
	if leaked, works, err := r.test(conn); err != nil || leaked || r.Works && !works {
		return cmp.Or(err, error(errBehind))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Verified = append(r.Verified, conn.Server)
	return nil
}

// test binds with the current password last, which resets the count of failed binds.
func (r *retirement) test(conn *directory.Conn) (previous, current bool, err error) {
	if previous, err = conn.Accepts(r.account.Dn, r.previous()); !previous && err == nil {
		current, err = conn.Accepts(r.account.Dn, r.current())
	}
	return previous, current, err
}

// changedAt returns "" without OpenLDAP's password policy overlay.
func (r *retirement) changedAt(conn *directory.Conn) (string, error) {
	const attribute = "pwdChangedTime"
	entry, err := conn.Read(r.account.Dn, attribute)
	if entry == nil {
		return "", err
	}
	return entry.GetEqualFoldAttributeValue(attribute), nil
}
