package lease

import (
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
)

// Left returns how many leases, and changes at targets that are not made yet, there are in a
// namespace and those in it.
func (s *Store) Left(v *state.View) (n uint64) {
	for _, in := range namespaces(v, true) {
		n += uint64(in.Count(mount.Leases) + in.Count(mount.Intents))
	}
	return n
}

// Remaining lists what leases cover at targets, in a namespace and those in it: as much as an
// answer has room for.
func (s *Store) Remaining(v *state.View) ([]*conclavev1.NamespaceEnd_Account, error) {
	r := &remaining{Store: s}
	err := r.within(v, "")
	return r.found, err
}

type remaining struct {
	*Store
	found []*conclavev1.NamespaceEnd_Account
}

// within adds what remains of a namespace, whose path has a slash at its end.
func (r *remaining) within(v *state.View, namespace string) error {
	table, err := r.mounts.Table(v)
	if err != nil {
		return err
	}
	reader := v.Begin(false)
	for _, e := range entries(table) {
		seen := map[string]bool{}
		for _, kind := range []string{mount.Leases, mount.Intents} {
			for at := range v.Scan(kind+e.Id+"/", "") {
				subject, err := covered(reader, kind, at)
				if err != nil || len(r.found) == maxForced {
					return err
				}
				if subject != "" && !seen[subject] {
					seen[subject] = true
					r.found = append(r.found, &conclavev1.NamespaceEnd_Account{Namespace: strings.TrimSuffix(namespace, "/"), Mount: e.Mount.Path, Subject: subject})
				}
			}
		}
	}
	for path := range v.Scan(state.NamespacesPrefix, "") {
		inner, err := state.Read(reader, path, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		if in, open := v.In(inner.Id); open {
			if err := r.within(in, namespace+strings.TrimPrefix(path, state.NamespacesPrefix)+"/"); err != nil {
				return err
			}
		}
	}
	return nil
}

// covered returns what a lease takes back, or a change that follows the end of one, "" if that is
// nothing.
func covered(tx *state.Tx, kind, at string) (string, error) {
	if kind == mount.Leases {
		r, err := state.Read(tx, at, new(peerv1.LeaseRecord))
		if r.GetEnd().GetKind() == "" {
			return "", err
		}
		return r.End.Subject, err
	}
	r, err := state.Read(tx, at, new(peerv1.IntentRecord))
	if r.Ended == "" && r.Lease == "" || r.Made {
		return "", err
	}
	return r.Intent.GetSubject(), err
}
