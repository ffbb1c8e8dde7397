package lease

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A lease is ending from its expiration or revocation until its credentials are gone. During that
// time its record is the intent that revokes them.

// queued is the cause of an ending lease that has not failed.
const queued = "the revocation is queued"

// endingLease is an ending lease in its namespace.
type endingLease struct {
	intent.Ending
	in *state.View
	// mount is the prefix of the mount's records, and entry its row in the mount table.
	mount string
	entry *peerv1.MountTable_Entry
}

// eachEnding visits the ending leases of namespaces, including those of removed mounts.
func (s *Store) eachEnding(all []*state.View, visit func(*endingLease)) error {
	for _, in := range all {
		table, err := s.mounts.Table(in)
		if err != nil {
			return err
		}
		for _, e := range entries(table) {
			prefix := e.Id + "/"
			for l, err := range intent.Endings(in, prefix) {
				if err != nil {
					return err
				}
				visit(&endingLease{l, in, prefix, e})
			}
		}
	}
	return nil
}

// endingNames returns what a list of a folder shows of the ending leases, with duplicates.
func (s *Store) endingNames(v *state.View, folder string) (names []string, err error) {
	err = s.eachEnding([]*state.View{v}, func(e *endingLease) {
		if inside, ok := strings.CutPrefix(e.entry.Mount.Path+"/"+e.Lease, folderPath(folder)); ok {
			names = append(names, strings.SplitAfterN(inside, "/", 2)[0])
		}
	})
	return names, err
}

// causeOf returns why the revocation of a lease fails, and what it waits for. Both are empty while
// it is queued.
func (s *Store) causeOf(v *state.View, e *intent.Ending) (failure, waiting string, err error) {
	r, err := state.Read(v.Begin(false), e.Intent, new(peerv1.IntentRecord))
	if err != nil {
		return "", "", err
	}
	return s.intents.Cause(v, e.Intent, r), r.Waiting, nil
}

// endAgain makes the request wait for another attempt at an ending lease.
func (s *Store) endAgain(tx *state.Tx, now time.Time, mountPrefix string, e *intent.Ending) error {
	r, err := state.Read(tx, e.Intent, new(peerv1.IntentRecord))
	if err != nil {
		return err
	}
	return s.intents.Begin(tx, now, mountPrefix, &peerv1.IntentRecord{Intent: r.Intent, Ended: r.Ended, Holder: r.Holder, Origin: r.Origin})
}

func (s *Store) count(_ context.Context, call *engine.Call, in *conclavev1.LeasesRequest) (*conclavev1.LeaseCount, error) {
	v := state.Whole(call.Tx).View
	out := &conclavev1.LeaseCount{Counts: map[string]int64{}}
	if in.Type != "" {
		failing, err := s.unfinished(v, in)
		for _, l := range failing {
			out.Counts[l.accessor]++
			out.LeaseCount++
		}
		return out, err
	}
	all := namespaces(v, in.IncludeChildNamespaces)
	for _, in := range all {
		table, err := s.mounts.Table(in)
		if err != nil {
			return nil, err
		}
		for _, e := range entries(table) {
			if n := int64(in.Count(mount.Leases + e.Id + "/")); n > 0 {
				out.Counts[mount.AccessorOf(e)] += n
				out.LeaseCount += n
			}
		}
	}
	return out, s.eachEnding(all, func(e *endingLease) {
		out.Counts[mount.AccessorOf(e.entry)]++
		out.LeaseCount++
		out.Ending = new(out.GetEnding() + 1)
	})
}

// namespaces are the one of a view and, if they are wanted, those in it.
func namespaces(v *state.View, inside bool) []*state.View {
	all := []*state.View{v}
	if !inside {
		return all
	}
	for path := range v.Scan(state.KeysPrefix, "") {
		if in, open := v.In(strings.TrimPrefix(path, state.KeysPrefix)); open {
			all = append(all, namespaces(in, true)...)
		}
	}
	return all
}

type unfinished struct {
	*conclavev1.Irrevocable_Lease
	accessor string
	intent   string
}

// unfinished finds the ending leases, and the failing renewals and rotations. The type
// "irrevocable" leaves out the leases that only wait for their turn or their target.
func (s *Store) unfinished(v *state.View, in *conclavev1.LeasesRequest) (found []unfinished, err error) {
	if in.Type != "" && in.Type != "irrevocable" {
		return nil, fault.New(fault.Invalid, `type must be "irrevocable" or empty`)
	}
	for _, v := range namespaces(v, in.IncludeChildNamespaces) {
		table, err := s.mounts.Table(v)
		if err != nil {
			return nil, err
		}
		for _, e := range entries(table) {
			for at := range v.Scan(mount.Intents+e.Id+"/", "") {
				r, err := state.Read(v.Begin(false), at, new(peerv1.IntentRecord))
				if err != nil {
					return nil, err
				}
				l := &conclavev1.Irrevocable_Lease{LeaseId: e.Mount.Path, Subject: r.Intent.GetSubject(), Error: s.intents.Cause(v, at, r), State: new("rotating")}
				switch {
				case r.Ended != "" && r.Until != 0 && (l.Error != "" || in.Type == ""):
					l.LeaseId, l.State = e.Mount.Path+"/"+r.Ended, new("ending")
					if l.Error == "" && r.Waiting != "" {
						l.Waiting = &r.Waiting
					}
				case r.Renews != "" && l.Error != "":
					l.LeaseId, l.State = e.Mount.Path+"/"+strings.TrimPrefix(r.Renews, mount.Leases+e.Id+"/"), new("renewing")
				case !intent.IsRotation(r) || l.Error == "":
					continue
				}
				found = append(found, unfinished{l, mount.AccessorOf(e), at})
			}
		}
	}
	slices.SortFunc(found, func(a, b unfinished) int { return strings.Compare(a.intent, b.intent) })
	return found, nil
}

func (s *Store) irrevocable(_ context.Context, call *engine.Call, in *conclavev1.LeasesRequest) (*conclavev1.Irrevocable, error) {
	all, err := s.unfinished(state.Whole(call.Tx).View, in)
	out := &conclavev1.Irrevocable{LeaseCount: int64(len(all))}
	if all, out.NextAfter = engine.Page(all, in.After, in.Limit, func(l unfinished) string { return l.intent }); out.NextAfter != nil {
		out.More = proto.Bool(true)
	}
	for _, l := range all {
		out.Leases = append(out.Leases, l.Irrevocable_Lease)
	}
	return out, err
}
