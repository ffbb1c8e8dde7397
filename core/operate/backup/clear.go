package backup

import (
	"cmp"
	"context"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/bucket"
)

// deletions are the results of one pass over the surplus snapshots.
type deletions struct {
	gone []string
	// kept are those that the store refused to delete.
	kept map[string]*bucket.Object
}

// clear deletes the snapshots that the schedule does not keep, and then removes them from the list.
func (s *Store) clear(ctx context.Context) error {
	r, idle, err := s.lookIfIdle(ctx)
	if err != nil || r == nil {
		return err
	}
	all := surplus(r, s.verifiedTime())
	if !idle { // an unfinished one is being saved
		all = slices.DeleteFunc(all, func(a *peerv1.BackupRecord_Archive) bool { return a.Size == 0 })
	}
	d := deletions{kept: map[string]*bucket.Object{}}
	failure := s.whileCurrent(ctx, r, func(ctx context.Context) error { return s.removeAll(ctx, r, all, &d) })
	if len(d.gone)+len(d.kept) == 0 {
		return failure
	}
	err = s.change(ctx, func(r *record) error {
		r.Archives = slices.DeleteFunc(r.Archives, func(a *peerv1.BackupRecord_Archive) bool { return slices.Contains(d.gone, a.Name) })
		for _, a := range r.Archives {
			if o := d.kept[a.Name]; o != nil {
				noteObject(a, o)
			}
		}
		return nil
	})
	if err == nil && len(d.gone) > 0 {
		err = s.host.Note("snapshot/deleted", audit.Field{Name: "archives", Value: strings.Join(d.gone, " ")})
	}
	return cmp.Or(err, failure)
}

// lookIfIdle is lookAgain, and reports whether this node was saving no snapshot meanwhile.
func (s *Store) lookIfIdle(ctx context.Context) (r *record, idle bool, err error) {
	release, idle := s.saving.hold()
	defer release()
	if idle = idle && s.trying.TryLock(); idle {
		defer s.trying.Unlock()
	}
	r, err = s.lookAgain(ctx)
	return r, idle, err
}

// removeAll returns the first failure at the location of the schedule. It sends a location no more
// requests after a failure, and tries hidden snapshots only until one is refused again. The order
// is random, so that one snapshot that cannot be deleted does not shield the others.
func (s *Store) removeAll(ctx context.Context, r *record, all []*peerv1.BackupRecord_Archive, d *deletions) error {
	rand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	failures, refused := map[string]error{}, false
	for _, a := range all {
		if failures[a.Location] != nil || a.Hidden && refused {
			continue
		}
		gone, kept, err := s.remove(ctx, r, a)
		switch failures[a.Location] = err; {
		case gone:
			d.gone = append(d.gone, a.Name)
		case kept != nil && a.Hidden && kept.LockedUntil.Unix() <= a.LockedUntil:
			refused = true
		case kept != nil:
			d.kept[a.Name] = kept
		}
	}
	return failures[locationOf(r.Schedule)]
}

// remove deletes a snapshot, and reports whether it is certainly gone. A file that another node
// saved may be on that node's machine.
func (s *Store) remove(ctx context.Context, r *record, a *peerv1.BackupRecord_Archive) (gone bool, kept *bucket.Object, err error) {
	if !strings.HasPrefix(a.Name, s.prefix()) {
		return false, nil, nil
	}
	if !inBucket(a.Location) {
		existed, err := s.directory(a.Location).remove(ctx, a.Name)
		return err == nil && (existed || a.Node == s.node), nil, err
	}
	b, err := bucket.New(r.Schedule)
	if err != nil {
		return false, nil, err
	}
	kept, err = b.Remove(ctx, objectOf(a), s.host.Node().Now())
	return err == nil && kept == nil, kept, err
}

// Run deletes the surplus files that this node has saved, while another node leads. The list names
// them until this node leads again.
func (s *Store) Run(ctx context.Context) {
	own := func(r *record) []*peerv1.BackupRecord_Archive {
		if r == nil {
			return nil
		}
		return slices.DeleteFunc(surplus(r, s.verifiedTime()), func(a *peerv1.BackupRecord_Archive) bool { return a.Node != s.node || inBucket(a.Location) })
	}
	for pause(ctx) {
		if s.host.Node().IsLeader() {
			continue
		}
		if r, err := s.look(); err != nil || len(own(r)) == 0 {
			continue
		}
		r, idle, err := s.lookIfIdle(ctx)
		if err != nil || !idle {
			continue
		}
		for _, a := range own(r) {
			_, _, _ = s.remove(ctx, r, a)
		}
	}
}

func (s *Store) verifiedTime() time.Time {
	return state.ClockOf(s.host.State()).Verified(s.host.Node().Now())
}
