package core

import (
	"context"
	"io"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// SaveSnapshot writes an archive of the state for a caller who may have it. The request is a read
// of snapshot.SavePath.
func (c *Core) SaveSnapshot(ctx context.Context, r *Request, w io.Writer) error {
	r.MaxStale = 0 // the archive is of the newest state, so that decides who gets it
	if _, _, err := c.Do(ctx, r); err != nil {
		return err
	}
	if _, _, err := c.node.View(ctx); err != nil { // or a follower would save what it had when the leader answered
		return err
	}
	return c.saveArchive(w)
}

// saveArchive writes an archive of the state.
func (c *Core) saveArchive(w io.Writer) error {
	k, done, err := c.use()
	if err != nil {
		return err
	}
	key := k.Archive(c.cfg.FSM.State())
	done()
	defer key.Wipe()
	return c.snapshots.Save(w, key)
}

// RestoreSnapshot does with an archive what in says, for a caller who may. The request is a write
// to snapshot.RestorePath.
func (c *Core) RestoreSnapshot(ctx context.Context, r *Request, in *snapshot.Request) (*conclavev1.RestoreSnapshotResponse, error) {
	results, _, err := c.Do(ctx, r)
	if err != nil {
		return nil, err
	}
	if !c.node.IsLeader() {
		return nil, domain.ErrMoved
	}
	k, done, err := c.use()
	if err != nil {
		return nil, err
	}
	in.Ring, in.Full = k.Ring(), c.cfg.Full
	ctx, stop := k.Until(ctx)
	defer stop()
	done()
	in.By = results[0].Output.(*conclavev1.SnapshotPermit).Name
	in.Do = func(ctx context.Context, namespace string, verb engine.Verb, path string, input proto.Message) error {
		as := *r
		as.ID, as.IdempotencyKey, as.Namespace, as.standing = state.NewID(), "", strings.Trim(r.Namespace+"/"+namespace, "/"), true
		as.Ops = []Op{{Verb: verb, Path: path, Input: input}}
		_, _, err := c.Do(ctx, &as)
		return err
	}
	return c.snapshots.Restore(ctx, in)
}
