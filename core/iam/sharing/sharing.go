// Package sharing lets somebody read the current version of one secret for a while, by the rights
// of who has shared it.
//
// A share holds no rights of its own and no credential. It names a receiver, who logs in as always,
// and the token or certificate of the giver. Each read by it is judged again as if the giver made
// it, so it never allows more than the giver may at that moment, and it ends with the giver.
package sharing

import (
	"slices"
	"strconv"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// Path, followed by MOUNT/PATH of a secret, is where it is shared.
	Path = "sys/sharing/"
	// GiverField names the giver in the audit record of a read that a share has allowed.
	GiverField = "shared_by"
	// prefix holds RECEIVER/MOUNT/PATH: peerv1.SharingRecord. Core removes what has expired.
	prefix = "core/sharing/"
)

// Store keeps shares and judges reads by them. Make it with New.
type Store struct {
	mounts *mount.Router
	people people.Directory
	tokens *token.Store
	guard  *guard.Guard
}

// New returns a store.
func New(mounts *mount.Router, names people.Directory, tokens *token.Store, g *guard.Guard) *Store {
	return &Store{mounts: mounts, people: names, tokens: tokens, guard: g}
}

// Giver returns who lets the caller make a call that their own policies do not allow, nil if nobody
// does. The question is the one that these were asked, by the path within the namespace, and own is
// their answer: a rule that denies or limits the call counts before any share.
func (s *Store) Giver(c cutoff.Call, q policy.Question, own policy.Reason) (*access.Caller, error) {
	if !Supplements(own) || c.Verb != engine.Read || !isShareable(c.Target.Route) {
		return nil, nil
	}
	secret := strings.TrimSuffix(q.Path, strings.TrimSuffix(c.Target.Route.Pattern, "*")+c.Target.Rest) + c.Target.Rest
	for _, receiver := range ReceiverIDs(c.View, c.Caller) {
		share, giver, err := s.load(c.View, prefix+receiver+"/"+secret, c.Now)
		if err != nil {
			return nil, err
		}
		if giver == nil || !giver.May(policy.Update, share.From+Path+secret, c.Now) {
			continue
		}
		// The giver's networks hold for the receiver; the certificate that the giver's token is
		// bound to has to live, see load, but not to be shown.
		limits := &access.Caller{Entity: giver.Entity, Maker: giver.Maker, Bound: giver.Bound}
		r := mount.Request{Question: q, View: c.View, From: share.From, Target: c.Target}
		r.Path = share.From + q.Path
		if limits.Accepts(c.Remote, nil, c.Now) != nil || s.guard.MayRead(giver, c.Remote, r) != nil {
			continue
		}
		if !asksForCurrent(c, q) {
			return nil, errOtherVersion
		}
		return giver, nil
	}
	return nil, nil
}

var errOtherVersion = fault.New(fault.Denied, "permission denied: a share allows reading only the current version; omit the version or stage")

// asksForCurrent relies on the parameter "version", which every way to select another version sets.
func asksForCurrent(c cutoff.Call, q policy.Question) bool {
	current := []string{"0"}
	if x := c.View.Index(c.Target.Mount.Prefix + c.Target.Route.Reveals.Record + c.Target.Rest); x != nil {
		current = append(current, strconv.FormatUint(uint64(x.Version), 10))
	}
	return !slices.ContainsFunc(q.Parameters(), func(p engine.Parameter) bool {
		return slices.Contains(p.Names, "version") && len(access.Difference(p.Values, current)) > 0
	})
}

// Received reports whether a secret was shared with the caller, who may then learn what mount it is
// in.
func (s *Store) Received(v *state.View, caller *access.Caller, secret string, now time.Time) bool {
	for _, receiver := range ReceiverIDs(v, caller) {
		if _, giver, _ := s.load(v, prefix+receiver+"/"+secret, now); giver != nil {
			return true
		}
	}
	return false
}

// load returns a share with its giver, who is nil if either has ended.
func (s *Store) load(v *state.View, record string, now time.Time) (*peerv1.SharingRecord, *access.Caller, error) {
	if !access.Lives(v.Index(record), now) {
		return nil, nil, nil
	}
	share, err := state.Read(v.Begin(false), record, new(peerv1.SharingRecord))
	home, open := v.In(share.GetGiverNamespace())
	if err != nil || !open {
		return nil, nil, err
	}
	if root, _ := v.In(""); share.Bond != "" && !access.Lives(root.Index(share.Bond), now) {
		return nil, nil, nil
	}
	giver, err := s.tokens.Caller(home, share.Giver)
	if err != nil || giver == nil || !giver.Stands(home, now) {
		return nil, nil, err
	}
	return share, giver, nil
}

// isShareable reports whether a route reads a stored secret.
func isShareable(r *engine.Route) bool {
	return r != nil && r.Verb == engine.Read && r.Reveals != nil && strings.HasSuffix(r.Pattern, "*")
}

// SharedWith returns the paths of the secrets in a namespace that a caller has received.
func SharedWith(v *state.View, c *access.Caller, now time.Time) (secrets []string) {
	for _, receiver := range ReceiverIDs(v, c) {
		for record, x := range v.Scan(prefix+receiver+"/", "") {
			if _, secret := split(record); access.Lives(x, now) {
				secrets = append(secrets, secret)
			}
		}
	}
	return secrets
}

// Revoke ends the shares of the secrets that are selected by MOUNT/PATH, even if those are gone.
func (s *Store) Revoke(tx *state.Tx, selected func(secret string) bool) {
	for record := range tx.View.Scan(prefix, "") {
		if _, secret := split(record); selected(secret) {
			tx.Delete(record)
		}
	}
}
