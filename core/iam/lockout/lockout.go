// Package lockout counts failed logins, and refuses a name for a while after too many.
package lockout

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Failed logins are counted in the replicated state, so that guesses spread over nodes, or over a
// change of the leader, count together. Names are counted whether or not they exist. There is room
// for groups * names names a method: a name belongs to a group by its keyed hash, and the group
// forgets its oldest name for a new one. Who wants a name forgotten early must fail tens of
// thousands of times.
const (
	prefix = "core/lockout/"
	groups = 1024
	names  = 32
	// maxAccount bounds a name. No user has a longer one.
	maxAccount = 255
)

// Vault's defaults.
const (
	usualThreshold = 5
	usualDuration  = 15 * time.Minute
)

var errLocked = fault.New(fault.Denied, "too many failed logins for this name; try again later, or ask an operator to unlock it")

// Failures is what is known of the failures of one name.
type Failures struct {
	tx     *state.Tx
	path   string
	record *peerv1.LockoutRecord
	name   string
	now    int64
	config *conclavev1.UserLockoutConfig
}

// Of returns the count of the name that a login is for, nil when nothing is counted. Hash is a
// keyed one.
func Of(ctx context.Context, tx *state.Tx, m *mount.Mount, call *engine.Call, input proto.Message, hash func([]byte) []byte) (*Failures, error) {
	if m.Config.GetUserLockoutConfig().GetLockoutDisable() {
		return nil, nil
	}
	name, err := accountOf(ctx, call, input)
	if err != nil {
		return nil, err
	}
	if name == "" || len(name) > maxAccount || inject.Off("lockout") {
		return nil, nil
	}
	group := binary.BigEndian.Uint64(hash([]byte(name))) % groups
	l := &Failures{
		tx: tx, path: prefix + m.Prefix + strconv.FormatUint(group, 10), name: name, now: call.Now.Unix(),
		config: m.Config.GetUserLockoutConfig(),
	}
	if err = l.load(); err != nil {
		return nil, err
	}
	l.record.Names = slices.DeleteFunc(l.record.Names, func(n *peerv1.LockoutRecord_Name) bool { return l.ends(n) <= l.now })
	if i := l.find(); i >= 0 && l.locked(l.record.Names[i]) {
		return nil, errLocked
	}
	return l, nil
}

func accountOf(ctx context.Context, call *engine.Call, input proto.Message) (string, error) {
	switch r := call.Route; {
	case r.FindAccount != nil:
		return r.FindAccount(ctx, call)
	case r.Account != nil:
		return r.Account(call, input), nil
	}
	return "", nil
}

func (l *Failures) load() (err error) {
	l.record, err = state.Read(l.tx, l.path, new(peerv1.LockoutRecord))
	for _, n := range l.record.Names {
		n.Last -= l.tx.Older(l.path)
	}
	return err
}

func (l *Failures) find() int {
	return slices.IndexFunc(l.record.Names, func(n *peerv1.LockoutRecord_Name) bool { return n.Name == l.name })
}

func (l *Failures) locked(n *peerv1.LockoutRecord_Name) bool {
	threshold := l.config.GetLockoutThreshold()
	if threshold == 0 {
		threshold = usualThreshold
	}
	return n.Failures >= threshold
}

// ends is when the failures of a name are forgotten.
func (l *Failures) ends(n *peerv1.LockoutRecord_Name) int64 {
	after := l.config.GetLockoutCounterResetDuration()
	if l.locked(n) {
		after = l.config.GetLockoutDuration()
	}
	if after == 0 {
		after = uint64(usualDuration / time.Second)
	}
	return n.Last + int64(after)
}

// Forget removes the name and reports whether it was there.
func (l *Failures) Forget() bool {
	i := l.find()
	if i >= 0 {
		l.record.Names = slices.Delete(l.record.Names, i, i+1)
	}
	return i >= 0
}

// Count adds a failure. Names are in the order of their last one, and those that are not locked out
// go first.
func (l *Failures) Count() {
	n := &peerv1.LockoutRecord_Name{Name: l.name}
	if i := l.find(); i >= 0 {
		n = l.record.Names[i]
		l.Forget()
	}
	n.Failures++
	n.Last = l.now
	if len(l.record.Names) >= names {
		oldest := max(0, slices.IndexFunc(l.record.Names, func(n *peerv1.LockoutRecord_Name) bool { return !l.locked(n) }))
		l.record.Names = slices.Delete(l.record.Names, oldest, oldest+1)
	}
	l.record.Names = append(l.record.Names, n)
}

func (l *Failures) Save() error {
	expires := l.now + 1
	for _, n := range l.record.Names {
		expires = max(expires, l.ends(n))
	}
	return state.Write(l.tx, l.path, l.record, expires)
}

// lockedUsers yields the names that are locked out now, of all methods.
func lockedUsers(tx *state.Tx, now time.Time, yield func(*peerv1.MountTable_Entry, *Failures, *peerv1.LockoutRecord_Name)) error {
	table, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return err
	}
	for _, e := range table.Entries {
		for path := range tx.View.Scan(prefix+e.Id+"/", "") {
			l := &Failures{tx: tx, path: path, now: now.Unix(), config: e.Config.GetUserLockoutConfig()}
			if err = l.load(); err != nil {
				return err
			}
			for _, n := range slices.Clone(l.record.Names) {
				if l.locked(n) && l.ends(n) > l.now {
					yield(e, l, n)
				}
			}
		}
	}
	return nil
}

func listLockedUsers(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.LockedUsers, error) {
	out := &conclavev1.LockedUsers{NamespaceId: state.Whole(call.Tx).View.Namespace()}
	err := lockedUsers(state.Whole(call.Tx), call.Now, func(e *peerv1.MountTable_Entry, l *Failures, n *peerv1.LockoutRecord_Name) {
		out.Users = append(out.Users, &conclavev1.LockedUser{
			MountAccessor: mount.AccessorOf(e), Path: e.Mount.Path, AliasIdentifier: n.Name, Until: &timestamppb.Timestamp{Seconds: l.ends(n)},
		})
	})
	out.Users, out.NextAfter = engine.Page(out.Users, in.After, in.Limit, func(u *conclavev1.LockedUser) string {
		return u.MountAccessor + " " + u.AliasIdentifier
	})
	return out, err
}

// unlockUser may be told again. It answers at locked-users/ACCESSOR/unlock/NAME.
func unlockUser(_ context.Context, call *engine.Call, _ *conclavev1.AuthMethodRequest) (*conclavev1.AuthMethodEmpty, error) {
	accessor, name, _ := strings.Cut(call.Path, "/unlock/")
	var locked *Failures
	err := lockedUsers(state.Whole(call.Tx), call.Now, func(e *peerv1.MountTable_Entry, l *Failures, n *peerv1.LockoutRecord_Name) {
		if mount.AccessorOf(e) == accessor && n.Name == name {
			locked, l.name = l, name
		}
	})
	if err != nil || locked == nil {
		call.Warn("this name was not locked out; see 'conclave read sys/locked-users'")
		return new(conclavev1.AuthMethodEmpty), err
	}
	locked.Forget()
	return new(conclavev1.AuthMethodEmpty), locked.Save()
}

// Clear forgets the failed logins of a name whose credentials were replaced. It searches without
// guards, so that failures of other names cause no conflict.
func Clear(tx *state.Tx, now time.Time, m *mount.Mount, name string) error {
	unguarded := tx.View.Begin(false)
	for path := range tx.View.Scan(prefix+m.Prefix, "") {
		l := &Failures{tx: unguarded, path: path, name: name, now: now.Unix(), config: m.Config.GetUserLockoutConfig()}
		if err := l.load(); err != nil {
			return err
		}
		if !l.Forget() {
			continue
		}
		l.tx = tx
		tx.Guard(path)
		if err := l.Save(); err != nil {
			return err
		}
	}
	return nil
}

// encodeLockedUsers groups the names by method, as Vault does.
func encodeLockedUsers(m proto.Message) ([]byte, error) {
	type method struct {
		Accessor string   `json:"mount_accessor"`
		Count    int      `json:"counts"`
		Names    []string `json:"alias_identifiers"`
	}
	type namespace struct {
		ID      string    `json:"namespace_id"`
		Path    string    `json:"namespace_path"`
		Count   int       `json:"counts"`
		Methods []*method `json:"mount_accessors"`
	}
	out := struct {
		Namespaces []*namespace `json:"by_namespace"`
		Total      int          `json:"total"`
	}{Namespaces: []*namespace{}}
	in := m.(*conclavev1.LockedUsers)
	for _, u := range in.Users {
		if out.Total == 0 {
			out.Namespaces = append(out.Namespaces, &namespace{ID: cmp.Or(in.NamespaceId, "root")})
		}
		n := out.Namespaces[0]
		if i := len(n.Methods) - 1; i < 0 || n.Methods[i].Accessor != u.MountAccessor {
			n.Methods = append(n.Methods, &method{Accessor: u.MountAccessor})
		}
		last := n.Methods[len(n.Methods)-1]
		last.Names = append(last.Names, u.AliasIdentifier)
		last.Count, n.Count, out.Total = last.Count+1, n.Count+1, out.Total+1
	}
	return json.Marshal(out)
}

var recordKinds = engine.Declare(engine.RestoreNever, prefix+"*")

// Domain has the routes of locked names.
func Domain() domain.Domain {
	return domain.Domain{Records: recordKinds, Sys: engine.Administering(impact.Grants,
		engine.Handle(engine.Read, "locked-users", "list the names that are locked out after failed logins", listLockedUsers).Shaped(engine.Shape{Encode: encodeLockedUsers, Response: lockedUsersSchema}),
		engine.Handle(engine.Write, "locked-users/*", "unlock a name, at locked-users/ACCESSOR/unlock/NAME", unlockUser),
	)}
}

// Rule returns after how many failed logins an auth method locks a name, and for how long. Both are
// 0 if it never does.
func Rule(m *mount.Mount) (failures uint32, duration time.Duration) {
	c := m.Config.GetUserLockoutConfig()
	if c.GetLockoutDisable() {
		return 0, 0
	}
	return cmp.Or(c.GetLockoutThreshold(), usualThreshold), cmp.Or(time.Duration(c.GetLockoutDuration())*time.Second, usualDuration)
}
