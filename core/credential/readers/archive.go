package readers

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// archive adds an instance to a secret's record as a stopped reader, and reports whether the record
// changed. The instances of one caller share an entry, so that churn displaces no other reader.
func archive(r *peerv1.ReadersRecord, x *peerv1.Reader) bool {
	x = proto.CloneOf(x)
	x.Version, x.Highest, x.Confirms, x.SignedOff = max(x.Version, x.Highest), 0, false, cmp.Or(x.SignedOff, x.Last)
	x.Unread = false
	i := slices.IndexFunc(r.Readers, func(known *peerv1.Reader) bool {
		return known.Instance != "" && known.Untracked == x.Untracked && sameCaller(known, x)
	})
	if i < 0 {
		r.Readers = append(r.Readers, x)
		return true
	}
	known := r.Readers[i]
	changed := x.Last > known.Last || x.Version > known.Version
	received, hasMore := extended(known.Received, x.Received)
	if x.Last > known.Last {
		r.Readers[i] = x
	}
	r.Readers[i].Received = received
	r.Readers[i].First, r.Readers[i].Version = min(known.First, x.First), max(known.Version, x.Version)
	return changed || hasMore
}

// untrack archives an instance that may still be running. See Census.Complete.
func untrack(r *peerv1.ReadersRecord, x *peerv1.Reader, newest int64) bool {
	x, before := proto.CloneOf(x), r.UntrackedVersion
	if x.Untracked = true; x.Kind != Person {
		r.UntrackedVersion = max(before, cmp.Or(max(x.Version, x.Highest), uint32(newest)))
	}
	return archive(r, x) || r.UntrackedVersion != before
}

// wasArchived recognizes the read of an instance whose record is already deleted. A node recalls
// such reads from its audit log after a restart.
func wasArchived(r *peerv1.ReadersRecord, seen *peerv1.Reader, now time.Time) bool {
	return now.Unix()-seen.Last >= seconds(RestartTime) && (seen.Last <= r.ForgottenLast ||
		slices.ContainsFunc(r.Readers, func(x *peerv1.Reader) bool { return x.Id == seen.Id && seen.Last <= x.SignedOff }))
}

func (s *Store) archiveInstances(ctx context.Context, _ uint64) error {
	for sleep.About(ctx, time.Minute) {
		if err := s.archiveDue(ctx); domain.IgnoreTransient(err) != nil && ctx.Err() == nil {
			s.host.Logger().Warn("cannot delete the records of stopped instances; retrying", "cause", fault.Detail(err))
		}
	}
	return nil
}

// archiveDue moves stopped and silent instances to the records of their secrets.
func (s *Store) archiveDue(ctx context.Context) error {
	now := s.host.Node().Now()
	var due []state.Key
	err := domain.Read(s.host, func(root *state.View) error {
		for v := range root.Namespaces() {
			for path, x := range v.Scan(InstancesPrefix, "") {
				if x.GoneAt <= now.Unix() {
					due = append(due, v.Key(path[len(InstancesPrefix):]))
				}
			}
		}
		return nil
	})
	for done := 0; err == nil && len(due) > 0; due = due[done:] {
		_, err = domain.Change(ctx, s.host, func(tx *state.Tx) (err error) {
			room := pieceBytes
			for done = 0; done < len(due) && tx.Touched() < state.Piece; done++ {
				if v, open := tx.View.In(due[done].Namespace); open {
					if room, err = archiveOne(tx.In(v), due[done].Path, room, now); err != nil || room <= 0 {
						return err
					}
				}
			}
			return nil
		})
	}
	return err
}

// archiveOne returns how many bytes of room are left. Without any, the instance may be unfinished.
func archiveOne(tx *state.Tx, key string, room int, now time.Time) (int, error) {
	in, err := loadInstance(tx, key)
	if err != nil || in.Caller == nil {
		return room, err
	}
	for secret, u := range in.Uses {
		if room <= 0 || in.due(u) > now.Unix() {
			continue
		}
		delete(in.Uses, secret)
		link := linksOf(secret) + key
		if tx.Delete(link); isRemoved(tx.View, secret, u) || tx.View.RevisionOf(link) == 0 {
			continue
		}
		r, err := load(tx, secret, now)
		if err != nil {
			return 0, err
		}
		x := in.reader(u)
		replaced, err := wasReplaced(tx.View, secret, r, x, now)
		if err != nil {
			return 0, err
		}
		switch {
		case u.Stopped != 0 || replaced:
			archive(r, x)
		case in.Program.GetTemporary():
			x.SignedOff = now.Unix()
			archive(r, x)
		default:
			x.SignedOff = now.Unix()
			untrack(r, x, versionOf(tx.View, secret))
		}
		if err := store(tx, secret, r, now); err != nil {
			return 0, err
		}
		room -= proto.Size(r)
	}
	if len(in.Uses) > 0 || in.due(nil) > now.Unix() {
		return room, in.save(tx)
	}
	tx.Delete(InstancesPrefix + key)
	return room, nil
}
