package core

import (
	"context"
	"io"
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
	needed := c.backups.Needed()
	if err := c.saveArchive(w); err != nil || needed == nil {
		return err
	}
	c.host.Report(ctx, needed)
	return nil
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
