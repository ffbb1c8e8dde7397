package lease

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/intent"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// maxAwaited is how many leases a call revokes by itself, and waits for their targets. More are
	// the job's affair.
	maxAwaited = 50
	// maxForced is how many leases a call forgets.
	maxForced = 1000

	inBackground = "The leases have ended, and what they cover is taken back in the background; 'conclave lease list' shows those that are left"
)

// place is a path of leases: the mount that it is in, by its path and the prefix of its records,
// and the folder there.
type place struct{ path, prefix, folder string }

func folderPath(folder string) string {
	if folder == "" {
		return ""
	}
	return folder + "/"
}

// errNowhere is for a prefix that lies in no mount. Vault's API takes "not found" for success, so
// that is said only if no lease can begin with the prefix.
func (s *Store) errNowhere(v *state.View, prefix string) error {
	hasLeases := func(in *state.View) bool {
		m, _ := s.mounts.Of(in, prefix)
		return m != nil && in.Count(mount.Leases+m.Prefix) > 0
	}
	if s.mounts.Covers(v, prefix) || v.AnyOther(v.Namespace(), hasLeases) {
		return fault.New(fault.Invalid, "nothing was revoked: a prefix begins with the whole path of one mount, in its own namespace; 'conclave lease list' shows what there is")
	}
	return fault.New(fault.NotFound, "no mount has given leases at this path; 'conclave lease list' shows what there is")
}

func (s *Store) revokePrefix(_ context.Context, call *engine.Call, _ *conclavev1.LeaseRequest) (*conclavev1.LeaseEmpty, error) {
	tx := state.Whole(call.Tx)
	m, folder := s.mounts.Of(tx.View, call.Path)
	if m == nil || m.BuiltIn {
		return nil, s.errNowhere(tx.View, call.Path)
	}
	below := m.Prefix + folderPath(folder)
	later := tx.View.Count(mount.Leases+below) > maxAwaited
	if own := mount.Leases + m.Prefix + folder; tx.View.RevisionOf(own) != 0 { // the id of one lease
		if err := s.endAt(tx, call.Now, own); err != nil {
			return nil, err
		}
	}
	for at := range tx.View.Scan(mount.Leases+below, "") {
		if later {
			break
		}
		err := s.endAt(tx, call.Now, at)
		if _, later = err.(*intent.Pending); err != nil && !later {
			return nil, err
		}
	}
	if later {
		mount.Revoke(tx, below)
		call.Warn(inBackground)
	}
	return new(conclavev1.LeaseEmpty), nil
}

func (s *Store) endAt(tx *state.Tx, now time.Time, at string) error {
	r, err := state.Read(tx, at, new(peerv1.LeaseRecord))
	if err != nil {
		return err
	}
	return s.end(tx, now, at, r)
}

// revokeForce gives up on the targets of leases: those that go on, and those that have ended while
// a target does not take back what they cover. Mounts that were removed from the path are among
// them.
func (s *Store) revokeForce(_ context.Context, call *engine.Call, _ *conclavev1.LeaseRequest) (*conclavev1.Irrevocable, error) {
	tx := state.Whole(call.Tx)
	table, err := s.mounts.Table(tx.View)
	if err != nil {
		return nil, err
	}
	var places []place
	for _, e := range entries(table) {
		if folder, inside := strings.CutPrefix(call.Path+"/", e.Mount.Path+"/"); inside {
			places = append(places, place{e.Mount.Path, e.Id + "/", strings.TrimSuffix(folder, "/")})
		}
	}
	if len(places) == 0 {
		return nil, s.errNowhere(tx.View, call.Path)
	}
	f := &forgetting{Store: s, tx: tx, now: call.Now, out: new(conclavev1.Irrevocable)}
	for i := range places {
		if err := f.below(&places[i]); err != nil {
			return nil, err
		}
	}
	f.out.LeaseCount = int64(len(f.out.Leases))
	return f.out, nil
}

// entries are the mounts of a table, with those that were removed while they had leases.
func entries(table *mount.Table) []*peerv1.MountTable_Entry {
	return slices.Concat(table.Record.Entries, table.Record.Removed)
}

// forgetting is a call that forgets leases, as many as fit into a transaction.
type forgetting struct {
	*Store
	tx  *state.Tx
	now time.Time
	n   int
	out *conclavev1.Irrevocable
}

func (f *forgetting) below(p *place) error {
	reader := f.tx.View.Begin(false)
	for at := range f.tx.View.Scan(mount.Intents+p.prefix, "") {
		r, err := state.Read(reader, at, new(peerv1.IntentRecord))
		if err != nil {
			return err
		}
		if r.Ended == "" || !strings.HasPrefix(r.Ended+"/", folderPath(p.folder)) {
			continue
		}
		if more, err := f.forget(p, at, r.Ended, r.Intent, r.Failure); err != nil || !more {
			return err
		}
	}
	for at := range f.tx.View.Scan(mount.Leases+p.prefix+p.folder, "") {
		inside := strings.TrimPrefix(at, mount.Leases+p.prefix)
		if !strings.HasPrefix(inside+"/", folderPath(p.folder)) {
			continue
		}
		r, err := state.Read(reader, at, new(peerv1.LeaseRecord))
		if err != nil {
			return err
		}
		if more, err := f.forget(p, at, inside, r.End, ""); err != nil || !more {
			return err
		}
	}
	return nil
}

// forget removes a record, and lists what remains at the target. It returns false when there is no
// room for more.
func (f *forgetting) forget(p *place, at, lease string, end *peerv1.Intent, failure string) (more bool, err error) {
	if f.n++; f.n > maxForced {
		f.out.More = proto.Bool(true)
		return false, nil
	}
	f.tx.Guard(at)
	f.tx.Delete(at)
	if end.GetKind() == "" {
		return true, nil
	}
	f.out.Leases = append(f.out.Leases, &conclavev1.Irrevocable_Lease{LeaseId: p.path + "/" + lease, Subject: end.Subject, Error: failure})
	return true, f.intents.Note(f.tx, f.now, p.prefix, end, true)
}

// tidy has nothing to start in the index of leases, which is always tidy.
func (s *Store) tidy(_ context.Context, call *engine.Call, _ *conclavev1.LeasesRequest) (*conclavev1.LeaseEmpty, error) {
	state.Whole(call.Tx).After(func(context.Context) error { s.intents.Retry(); return nil })
	call.Warn("Leases that have expired end by themselves. Targets that did not take back what they have given are asked again now")
	return new(conclavev1.LeaseEmpty), nil
}

func (s *Store) count(_ context.Context, call *engine.Call, in *conclavev1.LeasesRequest) (*conclavev1.LeaseCount, error) {
	v := state.Whole(call.Tx).View
	out := &conclavev1.LeaseCount{Counts: map[string]int64{}}
	if in.Type != "" {
		failing, err := s.failing(v, in)
		if err != nil {
			return nil, err
		}
		for _, l := range failing {
			out.Counts[l.accessor]++
			out.LeaseCount++
		}
		return out, nil
	}
	for _, in := range namespaces(v, in.IncludeChildNamespaces) {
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
	return out, nil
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

type failing struct {
	*conclavev1.Irrevocable_Lease
	accessor string
	intent   string
}

// failing finds the leases that have ended while their target does not take back what they cover.
func (s *Store) failing(v *state.View, in *conclavev1.LeasesRequest) (found []failing, err error) {
	if in.Type != "" && in.Type != "irrevocable" {
		return nil, fault.New(fault.Invalid, `the type of leases is "irrevocable", or nothing for all`)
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
				if r.Failure != "" {
					id := strings.TrimSuffix(e.Mount.Path+"/"+r.Ended, "/")
					found = append(found, failing{&conclavev1.Irrevocable_Lease{LeaseId: id, Subject: r.Intent.GetSubject(), Error: r.Failure}, mount.AccessorOf(e), at})
				}
			}
		}
	}
	return found, nil
}

func (s *Store) irrevocable(_ context.Context, call *engine.Call, in *conclavev1.LeasesRequest) (*conclavev1.Irrevocable, error) {
	all, err := s.failing(state.Whole(call.Tx).View, in)
	out := &conclavev1.Irrevocable{LeaseCount: int64(len(all))}
	if all, out.NextAfter = engine.Page(all, in.After, in.Limit, func(l failing) string { return l.intent }); out.NextAfter != nil {
		out.More = proto.Bool(true)
	}
	for _, l := range all {
		out.Leases = append(out.Leases, l.Irrevocable_Lease)
	}
	return out, err
}
