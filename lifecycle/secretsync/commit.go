package secretsync

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// enter fails unless the worker's generation of the sync may act.
func (w *worker) enter(tx *state.Tx) (*scope, error) {
	y, err := load(tx, w.Name)
	if err == errNone || err == nil && (y.Generation != w.Generation || hold.Of(tx.View) != nil) {
		err = errOutdated
	}
	if err != nil {
		return nil, err
	}
	y.consent = w.consent
	return w.store.scopeOf(tx, w.store.Host.Node().Now(), y)
}

func (w *worker) read(do func(*scope) error) error {
	return w.store.readIn(w.namespace, func(in *state.View) error {
		c, err := w.enter(in.Begin(false))
		if err != nil {
			return err
		}
		return do(c)
	})
}

// write fails while the namespace is sealed, unlike domain.ChangeIn.
func (w *worker) write(ctx context.Context, do func(*scope) error) error {
	_, err := domain.Change(ctx, w.store.Host, func(tx *state.Tx) error {
		in, open := tx.View.In(w.namespace)
		if !open {
			return state.ErrSealed
		}
		c, err := w.enter(tx.In(in))
		if err != nil {
			return err
		}
		return do(c)
	})
	return err
}

// commit is write, unless a request or another sync has changed the record of the task.
func (w *worker) commit(ctx context.Context, t *task, do func(*scope) error) error {
	return w.write(ctx, func(c *scope) error {
		if err := t.guard(c.tx); err != nil {
			return err
		}
		return do(c)
	})
}

func (t *task) guard(tx *state.Tx) error {
	r, err := copies.Load(tx, t.ID)
	if err == nil && !proto.Equal(r.CopyRecord, t.stored) {
		return errOutdated
	}
	return err
}

// announce records the new copies of a secret as pending. Otherwise the sync would appear current
// after the first of them.
func (w *worker) announce(ctx context.Context, tasks []*task) error {
	fresh := slices.DeleteFunc(slices.Clone(tasks), func(t *task) bool { return t.stored.Sync != "" })
	for piece := range slices.Chunk(fresh, state.Piece) {
		err := w.write(ctx, func(c *scope) (err error) {
			for _, t := range piece {
				t.State = copies.Pending
				err = cmp.Or(err, t.guard(c.tx), t.Save(c.tx))
			}
			return err
		})
		if err != nil {
			return err
		}
		for _, t := range piece {
			t.stored = proto.CloneOf(t.CopyRecord)
		}
	}
	return nil
}

// claim stores that a change is about to be made. It commits only while the secret is unchanged,
// and a value only while the author may read it.
func (c *scope) claim(t *task) error {
	c.tx.Guard(t.Key)
	c.tx.Guard(required.Fence)
	c.tx.GuardRights()
	c.tx.In(c.tx.Root()).GuardRights()
	if c.Removal != nil {
		return c.keep(t)
	}
	if c.stopped != "" || c.tx.View.PositionOf(t.Key) != t.Position {
		return errOutdated
	}
	if t.value != nil {
		if why, err := c.withheld(t.secret); err != nil || why != "" {
			return cmp.Or(err, error(errOutdated))
		}
	}
	for _, author := range c.authors {
		author.Guard(author.Home(c.tx))
	}
	return c.keep(t)
}

// keep stores the record of a copy, and reserves its name.
func (c *scope) keep(t *task) error {
	path := c.namePath(t.Name)
	c.tx.Guard(path)
	if x := c.tx.View.Index(path); x == nil {
		c.tx.Put(path, &engine.Record{Index: engine.Index{Description: t.ID}})
	} else if x.Description != t.ID {
		return errNameTaken
	}
	return t.Save(c.tx)
}

// freeName ends the reservation of a copy's name.
func (y Sync) freeName(tx *state.Tx, r copies.Record) {
	path := y.namePath(r.Name)
	if x := tx.View.Index(path); x != nil && x.Description == r.ID {
		tx.Delete(path)
	}
}

// record commits a verdict that changes nothing in the store.
func (w *worker) record(ctx context.Context, t *task, v verdict) error {
	switch {
	case v.action == forget && t.Unsettled != 0: // a delayed write could create it again
		v.action, t.Digest = copies.Pending, nil
	case v.action == forget || v.action == release:
		return w.drop(ctx, t, v.action == release && t.Exists)
	case v.action == copies.Current:
		t.Version = t.version
	}
	if t.State, t.Detail = v.action, v.detail; proto.Equal(t.CopyRecord, t.stored) {
		return nil
	}
	err := w.commit(ctx, t, func(c *scope) error {
		switch {
		case t.State == copies.Current:
			return c.keep(t)
		case t.State == copies.Drifted && t.stored.State != copies.Drifted:
			data := map[string]any{"sync": c.Name, "path": t.path, "copy": t.Place(), "reason": t.Detail}
			return cmp.Or(t.Save(c.tx), c.store.Host.Raise(c.tx, c.now, "sync.drifted", data))
		}
		return t.Save(c.tx)
	})
	if err == nil {
		t.stored = proto.CloneOf(t.CopyRecord)
	}
	return err
}

// drop ends the management of a copy. One that remains in the store stays on record. So does the
// name of a deleted original, which returns with its secret.
func (w *worker) drop(ctx context.Context, t *task, remains bool) error {
	err := w.commit(ctx, t, func(c *scope) error {
		if c.freeName(c.tx, t.Record); !remains && (!t.WasUnmanaged || t.Owner != c.Owner || c.Removal != nil) {
			c.tx.Delete(copies.Prefix + t.ID)
			return nil
		}
		r := copies.Record{ID: t.ID, CopyRecord: proto.CloneOf(t.CopyRecord)}
		r.Sync, r.State, r.Detail, r.Digest, r.Unsettled = "", "", "", nil, 0
		r.Exists, r.WasUnmanaged = remains, true
		return r.Save(c.tx)
	})
	if err == nil {
		t.stored = new(peerv1.CopyRecord)
	}
	return err
}

func (w *worker) warn(ctx context.Context, err error) {
	if err != nil && err != errOutdated && err != state.ErrSealed && ctx.Err() == nil {
		w.store.Host.Logger().Warn("a sync cannot read or write its records", "cause", fault.Detail(err))
	}
}
