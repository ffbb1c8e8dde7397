// Package lease keeps the promises to take back what answers have given.
//
// A lease is a record that is committed with what it covers, and that has all it takes to end that.
// The state keeps leases in the order in which they expire, so the leader looks at those alone that
// are due, however many there are.
package lease

import (
	"cmp"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// usualTTL holds when nothing else is said, also as the most.
const usualTTL = engine.SystemTTL

// Store grants, renews and ends leases. Make it with New.
type Store struct {
	host    domain.Host
	mounts  *mount.Router
	tokens  *token.Store
	intents *intent.Store
	quotas  *quota.Store
	// leads is when this node has begun to lead, in Unix milliseconds.
	leads atomic.Int64
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router, tokens *token.Store, intents *intent.Store, quotas *quota.Store) *Store {
	s := &Store{host: host, mounts: mounts, tokens: tokens, intents: intents, quotas: quotas}
	quotas.CountLeases = s.countBelow
	return s
}

// Follow buffers what a call of an engine wants besides its changes: a lease on what the answer
// gives, nil without one, and a change outside of the cluster. The path is in a namespace, which is
// named by its path from the root.
func (s *Store) Follow(tx *state.Tx, m *mount.Mount, call *engine.Call, caller *access.Caller, namespace, path string) (*conclavev1.Lease, error) {
	record := new(peerv1.IntentRecord)
	var lease *conclavev1.Lease
	if l := call.Lease; l != nil {
		if caller == nil {
			return nil, access.ErrAnonymous
		}
		if caller.Token.GetUses() == 1 {
			return nil, fault.New(fault.Invalid, "this request is the token's last use, so its lease would be revoked immediately; use a token with more uses")
		}
		if err := s.quotas.CheckLeases(tx, namespace, path); err != nil {
			return nil, err
		}
		if call.Intent != nil && l.End.Subject != call.Intent.Subject {
			return nil, fault.New(fault.Internal, "a lease must revoke what the intent of its request creates")
		}
		var err error
		if lease, record.Lease, err = s.grant(tx, m, call, caller, path); err != nil {
			return nil, err
		}
	}
	if call.Intent == nil {
		return lease, nil
	}
	record.Intent, record.Backup = intent.ToPeer(call.Intent), call.Intent.Backup
	return lease, s.intents.Begin(tx, call.Now, m.Prefix, record)
}

// grant decides how long a lease lasts: by what the call or its role asks for, then by its mount,
// then by the usual time. The role and the mount bound it; the usual time does so where the mount
// says nothing.
func (s *Store) grant(tx *state.Tx, m *mount.Mount, call *engine.Call, caller *access.Caller, path string) (*conclavev1.Lease, string, error) {
	l, now := call.Lease, call.Now
	most := shortest(l.MaxTTL, cmp.Or(m.MaxTTL, usualTTL))
	ttl := min(cmp.Or(l.TTL, m.UsualTTL, usualTTL), most)
	holder, until := s.tokens.Holder(tx.View, caller)
	if until != 0 {
		ttl = min(ttl, time.Unix(until, 0).Sub(now))
	}
	_, inside, _ := strings.Cut(path, s.mounts.PathOf(tx.View, m.Prefix)+"/")
	r := &peerv1.LeaseRecord{
		Path: inside, Id: state.NewID(), Issued: now.Unix(), Ttl: uint64(ttl / time.Second), MaxTtl: uint64(most / time.Second),
		Renewable: l.Renewable && until == 0, End: intent.ToPeer(&l.End), Renew: l.Renew,
	}
	if caller.IsOrphanBatch() {
		r.Creators = caller.Creators
	}
	at := mount.Leases + m.Prefix + inside + "/" + r.Id
	mount.Promise(tx)
	expires := endOf(now, ttl)
	if teams.IsShortLived(tx.View, path) {
		var err error
		if expires, err = s.limitToAccess(tx.View, caller, path, now, expires); err != nil {
			return nil, "", err
		}
	}
	out := &conclavev1.Lease{Id: path + "/" + r.Id, Ttl: min(r.Ttl, left(expires, now)), Renewable: r.Renewable, TokenHasUseLimit: caller.Token.GetUses() > 0}
	if _, err := s.limitToHolder(tx.View, out, holder, now); err != nil {
		return nil, "", err
	}
	return out, at, put(tx, at, r, expires, holder)
}

// limitToHolder shortens the TTL in a response to what is left of the holder, and reports whether
// it did. The stored lease keeps its own expiration, which applies if the holder is renewed.
func (s *Store) limitToHolder(v *state.View, l *conclavev1.Lease, holder token.Holder, now time.Time) (bool, error) {
	ends, latest, err := s.tokens.HolderEnds(v, holder)
	if err != nil || ends >= now.Unix()+int64(l.Ttl) {
		return false, err
	}
	l.Ttl, l.LimitedByToken = left(ends, now), latest > ends
	return true, nil
}

// endOf is when a lease expires that lasts for a while. Expiry counts in seconds, and a lease shall
// not end early.
func endOf(now time.Time, ttl time.Duration) int64 { return now.Add(ttl + time.Second - 1).Unix() }

// left is how many seconds a lease lasts.
func left(expires int64, now time.Time) uint64 {
	return uint64(max(time.Unix(expires, 0).Sub(now), 0) / time.Second)
}

// shortest returns the shortest time that is set.
func shortest(all ...time.Duration) (least time.Duration) {
	for _, d := range all {
		if d != 0 && (least == 0 || d < least) {
			least = d
		}
	}
	return least
}

// put writes a lease. Its index names the holder, so a revocation finds it without decrypting it.
func put(tx *state.Tx, at string, r *peerv1.LeaseRecord, expires int64, holder token.Holder) error {
	return state.WriteIndexed(tx, at, r, holder.Encode(expires))
}

// Answer is what the answer to a call says besides its lease, if it has one.
func Answer(out proto.Message) proto.Message {
	leased, ok := out.(*conclavev1.Leased)
	if !ok {
		return out
	}
	inside, err := leased.Answer.UnmarshalNew()
	if err != nil { // a renewal has none
		return new(conclavev1.LeaseEmpty)
	}
	return inside
}

// Told adds the id of a lease to what audit records tell of an answer.
func Told(fields []audit.Field, out proto.Message) []audit.Field {
	if leased, ok := out.(*conclavev1.Leased); ok {
		fields = append(fields, audit.Field{Name: "lease_id", Value: leased.Lease.Id})
	}
	return fields
}

// Name gives a new lease the id by which its caller finds it: the path that was asked for may have
// begun with namespaces, which core has gone into.
func Name(out proto.Message, asked, path string) {
	if leased, ok := out.(*conclavev1.Leased); ok && leased.Answer != nil && strings.HasPrefix(leased.Lease.Id, path+"/") {
		leased.Lease.Id = strings.TrimSuffix(asked, path) + leased.Lease.Id
	}
}

// end replaces a lease with the intent that revokes its credentials. The lease is ending until
// then.
func (s *Store) end(tx *state.Tx, now time.Time, at string, r *peerv1.LeaseRecord) error {
	abandoned := tx.View.OnHold(mountOf(at), "") && !s.mounts.Has(tx.View, mountOf(at)) // Vault revokes it
	if r.End.GetKind() != "" && !abandoned {
		holder := token.HolderOf(tx.View.Index(at))
		end := &peerv1.IntentRecord{Intent: r.End, Ended: strings.TrimPrefix(at, mount.Leases+mountOf(at)), Holder: holder.Name, Origin: holder.Origin}
		if err := s.intents.Begin(tx, now, mountOf(at), end); err != nil {
			return err
		}
	}
	if r.Answer != "" {
		tx.Delete(r.Answer)
	}
	tx.Delete(at)
	return nil
}

// mountOf is the prefix of the mount that a lease belongs to.
func mountOf(at string) string {
	id, _, _ := strings.Cut(strings.TrimPrefix(at, mount.Leases), "/")
	return id + "/"
}

// Expire lets a lease have expired, so that the job ends it at the pace of its target.
func Expire(tx *state.Tx, now time.Time, at string) error {
	r, there, err := tx.Get(at)
	if there {
		index := r.Index
		index.Expires = now.Add(-time.Minute).Unix() // beyond the grace of a new leader
		tx.Put(at, &engine.Record{Index: index, Value: r.Value})
	}
	return err
}

// TakenBack reports whether a lease has ended and its subject is gone at the target. If not, it
// returns why the revocation fails, or what it waits for.
func TakenBack(v *state.View, at, subject string) (gone bool, cause string, err error) {
	if v.RevisionOf(at) != 0 {
		return false, "", nil
	}
	r, err := intent.Of(v, mountOf(at), subject)
	return r.Intent == nil || r.Made, cmp.Or(r.Failure, r.Waiting), err
}
