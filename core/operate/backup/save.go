package backup

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/bucket"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// prefix begins the names of all snapshots of a cluster. They sort by time.
func (s *Store) prefix() string { return "conclave-" + state.Cluster(s.host.State()) + "-" }

// Ready fails while there is no schedule, which says where archives go.
func (s *Store) Ready(tx *state.Tx) error {
	r, err := read(tx.In(tx.Root()))
	if err == nil && r.Schedule == nil {
		err = fault.New(fault.Precondition, "no snapshot would contain the new value, so a restore could lock the cluster out: "+
			"schedule snapshots with 'conclave operator snapshot schedule set', or pass --without-backup (without_backup=true in the API)")
	}
	return err
}

// Save returns when a snapshot has all that was committed before the call.
func (s *Store) Save(ctx context.Context) error {
	v, err := s.host.View()
	if err != nil {
		return err
	}
	return s.saveShared(ctx, v.Term())
}

// saveShared saves a snapshot, or returns the result of one that began after the call.
func (s *Store) saveShared(ctx context.Context, term uint64) error {
	return s.saving.share(ctx, func() error {
		for {
			if _, err := s.saveOne(ctx, term, nil); err != errSuperseded {
				return err
			}
		}
	})
}

// saveOne saves one snapshot with the settings of a trial, or for nil with those of the schedule,
// and returns its name. It is on the list before the state is read for it, so a transaction that
// destroys a key after that finds it there.
func (s *Store) saveOne(ctx context.Context, term uint64, tried *conclavev1.BackupSchedule) (name string, err error) {
	var r *record
	var to *conclavev1.BackupSchedule
	var a *peerv1.BackupRecord_Archive
	var forgotten []string
	err = s.change(ctx, func(current *record) error {
		r, to = current, cmp.Or(tried, current.Schedule)
		if to == nil {
			return errNone
		}
		forgotten, a = makeRoom(r), s.newEntry(r, term, to)
		a.Extra = a.Extra || tried != nil
		r.Archives = append(r.Archives, a)
		return nil
	})
	if err == nil && len(forgotten) > 0 {
		err = s.host.Note("snapshot/forgotten", audit.Field{Name: "archives", Value: strings.Join(forgotten, " ")})
	}
	if err != nil {
		return "", err
	}
	needed := s.Needed()
	if err := s.whileCurrent(ctx, r, func(ctx context.Context) error { return s.put(ctx, to, a) }); err != nil {
		return "", err
	}
	err = s.change(ctx, func(current *record) error {
		entry := current.named(a.Name)
		if entry == nil || current.shares.Generation != a.ShareGeneration { // it is unknown which shares open it
			return errSuperseded
		}
		proto.Merge(entry, a)
		return nil
	})
	if err != nil {
		return "", err
	}
	s.Saved(ctx, needed)
	return a.Name, s.host.Note("snapshot/saved", audit.Field{Name: "archive", Value: a.Name}, audit.Field{Name: "location", Value: a.Location},
		audit.Field{Name: "bytes", Value: strconv.FormatUint(a.Size, 10)})
}

func (s *Store) newEntry(r *record, term uint64, to *conclavev1.BackupSchedule) *peerv1.BackupRecord_Archive {
	now := s.host.Node().Now()
	a := &peerv1.BackupRecord_Archive{
		Created: now.Unix(), Node: s.node, Location: locationOf(to), Generation: r.Generation,
		ShareGeneration: r.shares.Generation, Extra: now.Before(nextScheduled(r, now)),
	}
	for at := now; a.Name == "" || r.named(a.Name) != nil; at = at.Add(time.Millisecond) {
		// The term distinguishes the snapshots of two nodes that both believe that they lead.
		a.Name = fmt.Sprintf("%s%s-%d.archive", s.prefix(), at.UTC().Format("20060102T150405.000Z"), term)
	}
	return a
}

// put writes a snapshot to its location, and completes its entry. The store reads it from a pipe,
// so a store that hangs holds neither the state nor a key.
func (s *Store) put(ctx context.Context, schedule *conclavev1.BackupSchedule, a *peerv1.BackupRecord_Archive) error {
	from, to := io.Pipe()
	counted, saved := &counter{to: to}, make(chan error, 1)
	go func() {
		err := s.save(counted)
		if err != nil {
			err = fmt.Errorf("the snapshot is incomplete: %w", err) // never io.EOF, which would complete it
		}
		saved <- err
		_ = to.CloseWithError(err)
	}()
	err := s.store(ctx, schedule, a, from)
	select {
	case unsaved := <-saved: // if it failed first, it is the cause
		a.Size = counted.size
		return cmp.Or(unsaved, err)
	default:
		_ = from.Close()
		<-saved
		return cmp.Or(err, io.ErrClosedPipe)
	}
}

func (s *Store) store(ctx context.Context, schedule *conclavev1.BackupSchedule, a *peerv1.BackupRecord_Archive, from io.Reader) (err error) {
	if !inBucket(a.Location) {
		a.Remote, err = s.directory(a.Location).put(ctx, a.Name, from)
		return err
	}
	b, err := bucket.New(schedule)
	if err != nil {
		return err
	}
	o, err := b.Put(ctx, a.Name, from)
	noteObject(a, &o)
	return err
}

func noteObject(a *peerv1.BackupRecord_Archive, o *bucket.Object) {
	a.Version, a.Hidden, a.LockedUntil = o.Version, o.Hidden, max(o.LockedUntil.Unix(), 0)
}

func objectOf(a *peerv1.BackupRecord_Archive) bucket.Object {
	return bucket.Object{Name: a.Name, Size: a.Size, Version: a.Version, Hidden: a.Hidden}
}

// counter counts what is written.
type counter struct {
	to   io.Writer
	size uint64
}

func (c *counter) Write(b []byte) (int, error) {
	n, err := c.to.Write(b)
	c.size += uint64(n)
	return n, err
}
