package lease

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// countBelow returns how many leases there are below a path of a namespace, which may begin with
// those in it; "" is for all.
func (s *Store) countBelow(v *state.View, path string) (n uint64) {
	for {
		name, rest, _ := strings.Cut(path, "/")
		r, err := state.Read(v.Begin(false), state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		in, open := v.In(r.GetId())
		if err != nil || r.Id == "" || !open {
			break
		}
		v, path = in, rest
	}
	if path == "" && v.Namespace() == "" { // asked for each new lease
		return uint64(v.Leases())
	}
	if path == "" {
		for _, in := range namespaces(v, true) {
			n += uint64(in.Count(mount.Leases))
		}
		return n
	}
	if m, folder := s.mounts.Of(v, path); m != nil {
		n = uint64(v.Count(mount.Leases + m.Prefix + folderPath(folder)))
	}
	return n
}

// maxTop is how many holders are listed.
const maxTop = 50

func (s *Store) top(_ context.Context, call *engine.Call, _ *conclavev1.LeasesRequest) (*conclavev1.LeaseHolders, error) {
	v, own := state.Whole(call.Tx).View, map[string]bool{}
	for _, in := range namespaces(v, true) {
		own[in.Namespace()] = true
	}
	var all []*conclavev1.LeaseHolders_Holder
	last, counted := "", (*conclavev1.LeaseHolders_Holder)(nil)
	for h := range v.Holdings(state.Holding{}) {
		if !own[h.Lease().Namespace] {
			continue
		}
		if counted == nil || h.Holder != last {
			last, counted = h.Holder, describe(h.Holder)
			all = append(all, counted)
		}
		counted.Leases++
	}
	slices.SortFunc(all, func(a, b *conclavev1.LeaseHolders_Holder) int {
		return cmp.Or(cmp.Compare(b.Leases, a.Leases), cmp.Compare(a.Id, b.Id))
	})
	return &conclavev1.LeaseHolders{Holders: all[:min(len(all), maxTop)]}, nil
}

func describe(holder string) *conclavev1.LeaseHolders_Holder {
	at, mark := state.RecordOf(holder)
	out := &conclavev1.LeaseHolders_Holder{Kind: "token"}
	switch {
	case at.Path == "":
		out.Kind = "role"
		return out
	case mark == state.HolderParent:
		out.Kind = "batch token"
	case mark == state.HolderEntity:
		out.Kind = "entity"
	case access.IsCertificate(at.Path):
		out.Kind = "certificate"
	}
	if out.Id = path.Base(at.Path); access.IsCertificate(at.Path) { // the last part is its fingerprint
		out.Id = path.Base(path.Dir(at.Path))
	}
	return out
}
