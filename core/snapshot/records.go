package snapshot

import (
	"context"
	"fmt"
	"reflect"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A transaction of a restore has so many records, or bytes of values, at most.
const (
	pieceRecords = 500
	pieceBytes   = 1 << 20
)

// rights are the records by which callers are served, besides auth methods, the webhooks that the
// cluster calls, and how it rotates. Everything else below core/ ends with the old cluster: its
// certificates, members and keys, tokens and what depends on them (leases, wrapped answers,
// cubbyholes, lockouts).
var rights = [...]string{
	"core/policies/", "core/passwords/", "core/roles/", "core/quotas", "core/webhooks/",
	"core/rotation-policies/", "core/rotations/", "core/rotation-plans/",
	"core/entities/", "core/entity-names/", "core/merged/", "core/aliases/", "core/alias-ids/", "core/groups/",
}

func (b *bringing) rights(ctx context.Context, from *state.View, path string) error {
	table, err := state.Read(from.Begin(false), cutoff.TablePath, new(peerv1.CutoffTable))
	if err != nil {
		return err
	}
	for _, c := range table.Cutoffs { // they name certificates and namespaces of the old cluster
		if len(c.Actions) > 0 {
			b.out.Notes = append(b.out.Notes, fmt.Sprintf("the break-glass order %s (%s: %s) was in force and is not restored: give it again before you confirm",
				c.Order, strings.Join(c.Actions, ", "), strings.Join(c.Selector, " ")))
		}
	}
	for _, prefix := range rights {
		if err := b.copy(ctx, from, path, prefix, nil); err != nil {
			return err
		}
	}
	return nil
}

// copy brings back all records below a prefix but those below some prefixes there. They are written
// even if they are there still: the leader may be about to remove what a former mount has left
// behind, and removes nothing that has changed.
func (b *bringing) copy(ctx context.Context, from *state.View, path, prefix string, kinds engine.Kinds) error {
	w := &writer{bringing: b, from: from, path: path}
	for at, x := range from.Scan(prefix, "") {
		inside := at[len(prefix):]
		if k := kinds.Of(inside); k != nil && k.Restore == engine.RestoreNever {
			continue
		}
		if !strings.HasPrefix(inside, engine.Private) && b.out.Own && !x.Gone {
			b.out.Missing++
		}
		if err := w.put(ctx, at, at); err != nil {
			return err
		}
	}
	return w.flush(ctx)
}

// compare brings back the records of a mount that are gone or different. What was made since stays.
func (b *bringing) compare(ctx context.Context, from *state.View, path, prefix string) error {
	now, err := b.at(path)
	if err != nil {
		return err
	}
	w := &writer{bringing: b, from: from, path: path}
	for at := range from.Scan(prefix, "") {
		if ownerOf(from, prefix, at) != "" {
			continue // it comes with its owner
		}
		same, err := equal(from, now, at)
		if err != nil {
			return err
		}
		if same {
			continue
		}
		switch {
		case strings.HasPrefix(at[len(prefix):], engine.Private):
		case now.RevisionOf(at) == 0:
			b.out.Missing++
		default:
			b.out.Different++
		}
		if err := w.whole(ctx, now, prefix, prefix, at[len(prefix):]); err != nil {
			return err
		}
	}
	return w.flush(ctx)
}

// ownerOf returns the record that a private one belongs to, such as the secret of which it is an
// older version, and "" for all others.
func ownerOf(v *state.View, prefix, at string) string {
	inside, private := strings.CutPrefix(at[len(prefix):], engine.Private)
	i := strings.LastIndexByte(inside, '/')
	if !private || i < 0 || v.RevisionOf(prefix+inside[:i]) == 0 {
		return ""
	}
	return prefix + inside[:i]
}

func equal(from, now *state.View, at string) (bool, error) {
	a, _, err := from.Get(at)
	if err != nil {
		return false, err
	}
	b, _, err := now.Get(at)
	return err == nil && b != nil && reflect.DeepEqual(a, b), err
}

// writer writes records of an archive into a namespace, in pieces.
type writer struct {
	*bringing
	from *state.View
	path string

	puts [][2]string // where it lies in the archive and where it goes to; the first is "" for a removal
	size int
}

// whole brings back a record with those that belong to it, from a mount of the archive to one that
// is there now. The record itself comes after the older versions of it.
func (w *writer) whole(ctx context.Context, now *state.View, old, new, path string) error {
	private := engine.Private + path + "/"
	for at := range w.from.Scan(old+private, "") {
		if ownerOf(w.from, old, at) == old+path {
			if err := w.put(ctx, at, new+at[len(old):]); err != nil {
				return err
			}
		}
	}
	if err := w.put(ctx, old+path, new+path); err != nil {
		return err
	}
	for at := range now.Scan(new+private, "") {
		if ownerOf(now, new, at) == new+path && w.from.RevisionOf(old+at[len(new):]) == 0 {
			if err := w.put(ctx, "", at); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *writer) put(ctx context.Context, from, to string) error {
	size := 0
	if from != "" {
		r, _, err := w.from.Get(from)
		if err != nil {
			return err
		}
		size = len(r.Value)
	}
	if w.size+size > pieceBytes || len(w.puts) == pieceRecords {
		if err := w.flush(ctx); err != nil {
			return err
		}
	}
	w.puts, w.size = append(w.puts, [2]string{from, to}), w.size+size
	return nil
}

var errFull = fault.New(fault.Exhausted, "the disks of too many nodes are full: make room and run the restore again; 'conclave operator status' names the disks")

func (w *writer) flush(ctx context.Context) error {
	puts := w.puts
	w.puts, w.size = nil, 0
	w.out.Records += uint64(len(puts))
	if w.request.Verify || len(puts) == 0 {
		return ctx.Err()
	}
	if w.request.Full != nil && w.request.Full() {
		return errFull
	}
	return w.change(ctx, w.path, func(tx *state.Tx) error {
		tx.Guard(mount.TablePath)
		for _, p := range puts {
			if p[0] == "" {
				tx.Delete(p[1])
				continue
			}
			r, _, err := w.from.Get(p[0])
			if err != nil {
				return err
			}
			tx.Put(p[1], r)
		}
		return nil
	})
}
