package kv

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// A scheduled deletion soft-deletes every version, and purges the secret at secret.purgeAt. Any
// write that makes a version readable cancels it. A marker record sorts the secret by that time.
// engine.Plan is no use here, because its records collide with those of secrets below "due/".
const (
	purgePrefix = engine.Private + "/" // no secret's path begins with a slash
	purgeSuffix = "/purge"
)

func purgeMarker(at int64, path string) string {
	return fmt.Sprintf("%s%016x/%s%s", purgePrefix, at, path, purgeSuffix)
}

func (e *edit) isLive(v version) bool { return v.kind != none && !v.gone(e.call.Now) }

// deletedAt is StagedSecret.Deleted in milliseconds, or 0.
func (e *edit) deletedAt() int64 {
	if e.purgeAt == 0 && e.newest.kind != none && e.newest.gone(e.call.Now) {
		return e.newest.deleted
	}
	return e.purgeAt
}

func (e *edit) cancelPurge() {
	if e.purgeAt != 0 {
		e.call.Tx.Delete(purgeMarker(e.purgeAt, e.call.Path))
		e.purgeAt = 0
	}
}

func scheduleDeletion(_ context.Context, call *engine.Call, in *conclavev1.StagedDeleteRequest) (*conclavev1.StagedSecret, error) {
	s, err := beginStaged(call, begin, in.ArnSuffix)
	if err != nil {
		return nil, err
	}
	if s.rotating != nil {
		return nil, errRotating
	}
	s.record.Hidden = nil
	for i := range s.versions {
		if changed, _ := hide(s.edit, i); changed {
			s.record.Hidden = append(s.record.Hidden, s.number(i))
		}
	}
	s.purgeAt = call.Now.Add(time.Duration(min(in.RecoveryWindowSeconds, engine.Century)) * time.Second).UnixMilli()
	if err := s.save(nil); err != nil {
		return nil, err
	}
	call.Tx.Put(purgeMarker(s.purgeAt, call.Path), new(engine.Record))
	return &conclavev1.StagedSecret{Deleted: timestampOf(s.purgeAt), Naming: s.record.Naming}, nil
}

// restorable marks the positions of the versions that cancelDeletion undeletes. An older version
// that was deleted before, as by a rotation, stays deleted.
func (s *staged) restorable() []bool {
	marked := make([]bool, len(s.versions))
	for i, v := range s.versions {
		_, hidden := slices.BinarySearch(s.record.Hidden, s.number(i))
		marked[i] = v.kind != none && (i == len(s.versions)-1 || s.purgeAt != 0 && hidden)
	}
	return marked
}

func cancelDeletion(_ context.Context, call *engine.Call, in *conclavev1.StagedRequest) (*conclavev1.StagedSecret, error) {
	s, err := withStages(begin(call))
	if err != nil {
		return nil, err
	}
	if err := s.checkSuffix(in.ArnSuffix); err != nil || s.deletedAt() == 0 {
		return &conclavev1.StagedSecret{Naming: s.record.Naming}, err
	}
	for i, restorable := range s.restorable() {
		if restorable {
			s.versions[i].deleted, s.versions[i].planned = 0, false
		}
	}
	s.cancelPurge()
	return &conclavev1.StagedSecret{Naming: s.record.Naming}, s.save(nil)
}

// overdue yields the records of the secrets whose recovery window has ended.
func overdue(tx engine.Tx, now time.Time) iter.Seq[string] {
	return func(yield func(string) bool) {
		for marker := range tx.Scan(purgePrefix, "") {
			hex, path, _ := strings.Cut(strings.TrimSuffix(marker[len(purgePrefix):], purgeSuffix), "/")
			at, err := strconv.ParseInt(hex, 16, 64)
			if err != nil || at > now.UnixMilli() {
				return
			}
			if at > tx.VerifiedSince(marker, now).UnixMilli() {
				continue
			}
			for _, record := range purgeStep(&engine.Call{Path: path, Tx: tx, Now: now}, at) {
				if !yield(record) {
					return
				}
			}
		}
	}
}

// purgeStep returns the records to remove next. Core removes each one unless it has changed. So the
// secret goes first and alone, and a concurrent undelete loses no older version.
func purgeStep(call *engine.Call, at int64) (records []string) {
	s, err := withStages(open(call))
	switch {
	case err != nil && !errors.Is(err, engine.ErrNoSecret):
		return nil
	case err == nil && s.purgeAt == at:
		return []string{call.Path}
	}
	prefix := engine.Private + call.Path + "/"
	for record := range call.Tx.Scan(prefix, "") {
		if !strings.Contains(record[len(prefix):], "/") && (s == nil || !s.owns(record)) {
			records = append(records, record)
		}
	}
	return append(records, purgeMarker(at, call.Path))
}

// owns reports whether a private record belongs to this secret, and not to a purged one that had
// the same path.
func (s *staged) owns(record string) bool {
	if record == draftsPath(s.call.Path) {
		return slices.ContainsFunc(s.record.Versions, isDraft)
	}
	n, err := strconv.ParseUint(record[strings.LastIndexByte(record, '/')+1:], 10, 32)
	if err != nil {
		return true
	}
	i, err := find(s.versions, s.index.Version, uint32(n))
	return err == nil && i < len(s.versions)-1 && s.versions[i].kind != none
}
