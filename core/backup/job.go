package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// retry is how long a failure lasts before the next attempt, at most.
const retry = time.Minute

func pause(ctx context.Context) bool { return sleep.About(ctx, time.Second) }

// follow makes the archives of the schedule while this node leads.
func (s *Store) follow(ctx context.Context, term uint64) error {
	defer s.fail(nil, nil)
	var next time.Time
	tried, failed := uint64(0), false
	for pause(ctx) {
		r, err := s.look()
		if err != nil {
			return err
		}
		if r == nil {
			continue
		}
		if r.Schedule == nil {
			if failed {
				s.fail(r, nil)
			}
			failed = false
			continue
		}
		now := s.host.Node().Now()
		due := isDue(r, now)
		if r.Generation == tried && now.Before(next) && (failed || !due) {
			continue
		}
		s.making.Lock()
		if due {
			err = s.archive(ctx, term, r)
		}
		err = cmp.Or(err, s.clear(ctx))
		s.making.Unlock()
		if ctx.Err() != nil {
			return nil
		}
		s.fail(r, err)
		tried, failed, next = r.Generation, err != nil, s.host.Node().Now().Add(min(interval(r.Schedule), retry))
	}
	return nil
}

// change commits a change of the record.
func (s *Store) change(ctx context.Context, do func(r *peerv1.BackupRecord)) error {
	for range 5 {
		done, err := s.host.Use()
		if err != nil {
			return err
		}
		verdict, err := func() (committed bool, err error) {
			defer done()
			v, err := s.host.View()
			if err != nil {
				return false, err
			}
			tx := v.Begin(true)
			r, err := read(tx)
			if err != nil {
				return false, err
			}
			do(r)
			if err := state.Write(tx, recordPath, r, 0); err != nil {
				return false, err
			}
			verdict, err := s.host.Node().Propose(ctx, tx.Txn())
			return verdict.Committed(), err
		}()
		if err != nil || verdict {
			return err
		}
	}
	return domain.ErrMoved
}

// prefix begins the names of all archives of a cluster. They sort by time.
func (s *Store) prefix() string { return "conclave-" + state.Cluster(s.host.State()) + "-" }

// Ready fails while there is no schedule, which says where archives go.
func (s *Store) Ready(tx *state.Tx) error {
	r, err := read(tx.In(tx.Root()))
	if err == nil && r.Schedule == nil {
		err = fault.New(fault.Precondition, "no archive of the cluster would know the new value, and a restore could lock the cluster out: "+
			"'conclave operator snapshot schedule set' says where archives go; --without-backup, or without_backup=true in the API, goes on without one")
	}
	return err
}

// Save makes an archive now, besides those that are due.
func (s *Store) Save(ctx context.Context) error {
	s.making.Lock()
	defer s.making.Unlock()
	r, err := s.look()
	if err != nil {
		return err
	}
	if r.GetSchedule() == nil {
		return errNone
	}
	v, err := s.host.View()
	if err != nil {
		return err
	}
	return s.archive(ctx, v.Term(), r)
}

// archive makes one archive. It is on the list before the state is read for it: whoever destroys a
// key after that finds it there.
func (s *Store) archive(ctx context.Context, term uint64, r *peerv1.BackupRecord) error {
	now := s.host.Node().Now()
	a := &peerv1.BackupRecord_Archive{
		// The term tells archives of two leaders apart that believe to lead at the same time.
		Name:    fmt.Sprintf("%s%s-%d.archive", s.prefix(), now.UTC().Format("20060102T150405.000Z"), term),
		Created: now.Unix(), Node: s.node, Location: locationOf(r.Schedule), Generation: r.Generation,
	}
	err := s.change(ctx, func(r *peerv1.BackupRecord) {
		forgetUnfinished(r)
		r.Archives = append(r.Archives, a)
	})
	if err != nil {
		return err
	}
	size, err := s.put(ctx, r, a)
	if err != nil {
		return err
	}
	err = s.change(ctx, func(r *peerv1.BackupRecord) {
		for _, known := range r.Archives {
			if known.Name == a.Name {
				known.Size = size
			}
		}
	})
	if err != nil {
		return err
	}
	return s.host.Note("snapshot/saved", audit.Field{Name: "archive", Value: a.Name}, audit.Field{Name: "location", Value: a.Location},
		audit.Field{Name: "bytes", Value: strconv.FormatUint(size, 10)})
}

// put writes an archive to its place, and returns how many bytes it has.
func (s *Store) put(ctx context.Context, r *peerv1.BackupRecord, a *peerv1.BackupRecord_Archive) (size uint64, err error) {
	save := func(w io.Writer) error { return s.save(&counter{ctx, w, &size}) }
	if !inBucket(a.Location) {
		err = directory(a.Location).put(a.Name, save)
		return size, err
	}
	b, err := newBucket(r.Schedule)
	if err == nil {
		err = b.put(ctx, a.Name, save)
	}
	return size, err
}

// counter counts what is written until ctx ends.
type counter struct {
	ctx  context.Context
	to   io.Writer
	size *uint64
}

func (c *counter) Write(b []byte) (int, error) {
	if err := c.ctx.Err(); err != nil {
		return 0, err
	}
	n, err := c.to.Write(b)
	*c.size += uint64(n)
	return n, err
}

// clear deletes the archives that the schedule does not keep, and then takes them off the list.
func (s *Store) clear(ctx context.Context) error {
	r, err := s.lookAgain(ctx)
	if err != nil || r == nil {
		return err
	}
	var gone []string
	var failed error
	for _, a := range surplus(r) {
		is, err := s.remove(ctx, r, a)
		if is {
			gone = append(gone, a.Name)
		}
		if a.Location == locationOf(r.Schedule) {
			failed = errors.Join(failed, err)
		}
	}
	if len(gone) == 0 {
		return failed
	}
	err = s.change(ctx, func(r *peerv1.BackupRecord) {
		r.Archives = slices.DeleteFunc(r.Archives, func(a *peerv1.BackupRecord_Archive) bool { return slices.Contains(gone, a.Name) })
	})
	if err == nil {
		err = s.host.Note("snapshot/deleted", audit.Field{Name: "archives", Value: strings.Join(gone, " ")})
	}
	return cmp.Or(err, failed)
}

// remove deletes an archive, and reports whether it is gone for sure. The directories of other
// nodes can be the same as that of this one, or not.
func (s *Store) remove(ctx context.Context, r *peerv1.BackupRecord, a *peerv1.BackupRecord_Archive) (gone bool, err error) {
	switch {
	case !strings.HasPrefix(a.Name, s.prefix()):
		return false, nil
	case !inBucket(a.Location):
		there, err := directory(a.Location).remove(a.Name)
		return err == nil && (there || a.Node == s.node), err
	case a.Location != locationOf(r.Schedule):
		return false, nil
	}
	b, err := newBucket(r.Schedule)
	if err != nil {
		return false, err
	}
	err = b.remove(ctx, a.Name)
	return err == nil, err
}

// Run deletes what this node has made and the schedule does not keep, while another node leads. The
// list names these archives until this node leads again.
func (s *Store) Run(ctx context.Context) {
	own := func(a *peerv1.BackupRecord_Archive) bool { return a.Node == s.node && !inBucket(a.Location) }
	for pause(ctx) {
		if s.host.Node().IsLeader() {
			continue
		}
		if r, err := s.look(); err != nil || !slices.ContainsFunc(surplus(r), own) {
			continue
		}
		r, err := s.lookAgain(ctx)
		if err != nil {
			continue
		}
		for _, a := range surplus(r) {
			if own(a) {
				_, _ = s.remove(ctx, r, a)
			}
		}
	}
}
