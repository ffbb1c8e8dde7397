package lease

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// also are the older endpoints that Vault still has for a route.
func also(patterns ...string) engine.Vault {
	v := engine.Vault{}
	for _, p := range patterns {
		v.Also = append(v.Also, engine.Spelling{Pattern: p})
	}
	return v
}

// repeatable is also for a revocation, which succeeds if there is nothing to revoke.
func repeatable(patterns ...string) engine.Vault {
	v := also(patterns...)
	v.Missing = engine.Empty
	return v
}

func (s *Store) routes() []engine.Route {
	routes := []engine.Route{
		engine.Handle(engine.Write, "leases/lookup", "tell what a lease is and when it ends", s.lookup),
		engine.Handle(engine.Write, "leases/renew/*", "let a lease last longer", s.renew).Freeing().InVault(also("renew", "renew/*")),
		engine.Handle(engine.Write, "leases/revoke/*", "take back at once what a lease covers", s.revoke).Freeing().InVault(repeatable("revoke", "revoke/*")),
	}
	operate := []engine.Route{
		engine.Handle(engine.List, "leases/lookup/*", "list the leases on what a path has given", s.list),
		engine.Handle(engine.Write, "leases/revoke-prefix/*", "take back what all leases below a path cover", s.revokePrefix).Freeing().InVault(repeatable("revoke-prefix/*")),
		engine.Handle(engine.Write, "leases/revoke-holder/*", "take back what all leases of an entity, token or certificate cover", s.revokeHolder).Freeing(),
		engine.Handle(engine.Write, "leases/revoke-force/*", "forget the leases below a path, whatever their targets say", s.revokeForce).Freeing().InVault(repeatable("revoke-force/*")),
		engine.Handle(engine.Write, "leases/tidy", "ask targets again that do not take back what they have given", s.tidy).Freeing(),
		engine.Handle(engine.Read, "leases/count", "count leases by their mounts", s.count),
		engine.Handle(engine.Read, "leases/top", "list who holds the most leases", s.top),
		engine.Handle(engine.Read, "leases", "list leases that have ended while what they cover is still there", s.irrevocable),
	}
	for i := range operate {
		operate[i].Sudo = true
	}
	return append(routes, operate...)
}

func (s *Store) lookup(ctx context.Context, call *engine.Call, in *conclavev1.LeaseRequest) (*conclavev1.LeaseInfo, error) {
	f, err := s.find(ctx, call, in.LeaseId)
	if err != nil {
		return nil, err
	}
	expires := f.tx.View.Index(f.at).Expires
	out := &conclavev1.LeaseInfo{
		Id: in.LeaseId, IssueTime: timestamppb.New(time.Unix(f.r.Issued, 0)), ExpireTime: timestamppb.New(time.Unix(expires, 0)),
		Renewable: f.r.Renewable, Ttl: left(expires, call.Now),
	}
	if f.r.Renewed != 0 {
		out.LastRenewal = timestamppb.New(time.Unix(f.r.Renewed, 0))
	}
	return out, nil
}

func (s *Store) list(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	tx := state.Whole(call.Tx)
	m, rest := s.mounts.Of(tx.View, call.Path)
	if m == nil {
		return engine.PageOfNames(in, s.listMounts(tx, call.Path)), nil
	}
	return engine.ListNames(in, engine.Names(tx.Below(mount.Leases+m.Prefix), rest, in.After)), nil
}

// listMounts names what stands directly in a folder of mounts, as far as it has leases.
func (s *Store) listMounts(tx *state.Tx, folder string) (found []string) {
	if folder != "" {
		folder += "/"
	}
	for prefix := range engine.Names(tx.Below(mount.Leases), "", "") {
		if inside, ok := strings.CutPrefix(s.mounts.PathOf(tx.View, prefix), folder); ok && inside != "" {
			name, _, _ := strings.Cut(inside, "/")
			found = append(found, name+"/")
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// idIn is the id of a lease in the path or in the input. Policies may bound the one in the path.
func idIn(call *engine.Call, in *conclavev1.LeaseRequest) (string, error) {
	if in.LeaseId != "" && call.Path != "" && in.LeaseId != call.Path {
		return "", fault.New(fault.Invalid, "the path and lease_id name different leases; leave one of them out")
	}
	return cmp.Or(in.LeaseId, call.Path), nil
}

func (s *Store) renew(ctx context.Context, call *engine.Call, in *conclavev1.LeaseRequest) (*conclavev1.Leased, error) {
	id, err := idIn(call, in)
	if err != nil {
		return nil, err
	}
	f, err := s.find(ctx, call, id)
	if err != nil {
		return nil, err
	}
	switch {
	case !s.lasts(f, call.Now):
		return nil, errNone
	case !f.r.Renewable:
		return nil, fault.New(fault.Invalid, "lease is not renewable; ask for a new one before it ends")
	case in.Increment > engine.Century:
		return nil, fault.New(fault.Invalid, "increment is the number of seconds that the lease shall last")
	}
	holder := f.holder()
	s.tokens.GuardHolder(f.tx, holder)
	last := f.r.Issued + int64(f.r.MaxTtl)
	wanted := endOf(call.Now, time.Duration(cmp.Or(in.Increment, f.r.Ttl))*time.Second)
	expires := min(wanted, last)
	if expires < wanted {
		call.Warn("The lease cannot be renewed beyond its maximum TTL, and expires then")
	}
	f.r.Renewed = call.Now.Unix()
	if f.r.Renew != "" {
		told := &peerv1.Intent{Kind: f.r.Renew, Subject: f.r.End.Subject, Data: f.r.End.Data}
		if err := s.intents.Begin(f.tx, call.Now, mountOf(f.at), &peerv1.IntentRecord{Intent: told, Renews: f.at}); err != nil {
			return nil, err
		}
	}
	renewed := &conclavev1.Lease{Id: id, Ttl: left(expires, call.Now), Renewable: true}
	return &conclavev1.Leased{Lease: renewed}, put(f.tx, f.at, f.r, expires, holder)
}

// revoke waits for the target. If that does not answer, the leader goes on.
func (s *Store) revoke(ctx context.Context, call *engine.Call, in *conclavev1.LeaseRequest) (*conclavev1.LeaseEmpty, error) {
	id, err := idIn(call, in)
	if err != nil {
		return nil, err
	}
	f, err := s.find(ctx, call, id)
	if errors.Is(err, errOutOfReach) { // "not found" would count as revoked
		return nil, fault.New(fault.Denied, "permission denied: the lease was not revoked: its namespace is sealed or locked, or no policy allows revoking it where it is")
	}
	if errors.Is(err, errNone) && s.isElsewhere(state.Whole(call.Tx).View, access.CallerOf(ctx), id) {
		return nil, fault.New(fault.Invalid, "nothing was revoked: the lease belongs to another namespace; name its namespace")
	}
	if err != nil {
		return nil, err
	}
	return new(conclavev1.LeaseEmpty), s.end(f.tx, call.Now, f.at, f.r)
}
