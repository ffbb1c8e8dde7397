package move

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// pieceBytes is how much of a history one transaction takes, besides the newest values.
const pieceBytes = 1 << 20

// checkDestination accepts metadata without a value only for an unversioned source, which has no
// other way to get required labels.
func (p *plan) checkDestination(tx *state.Tx) error {
	if p.to.Mount == nil {
		return errNotKV(p.to.path)
	}
	record := p.to.Mount.Prefix + p.to.Name
	tx.Guard(record)
	switch x := tx.View.Index(record); {
	case x != nil && (x.Gone || x.Version == 0 && p.from.versioned()):
		return fault.New(fault.AlreadyExists, "a secret already exists at the destination, without a current value; "+
			"choose another path, or permanently remove its versions with 'conclave kv metadata purge %s'", advice.Quote(p.to.path))
	case x != nil && x.Version > 0:
		return fault.New(fault.AlreadyExists, "a secret already exists at the destination; choose another path, or copy variables into it with %s", p.copyCommand())
	case p.to.versioned():
	case p.history && p.from.versioned():
		return fault.New(fault.Invalid, "the mount of %s is not versioned; omit --all-versions", p.to.path)
	case p.values[0].GetObject() == nil:
		return fault.New(fault.Precondition, "the mount of %s is not versioned, and cannot store raw bytes", p.to.path)
	}
	return nil
}

// write buffers the copy. It builds the records apart first, because they may not fit.
func (p *plan) write(ctx context.Context, tx *state.Tx, out *conclavev1.MoveSecretResponse) error {
	draft := tx.View.Begin(false)
	for _, r := range p.creation() {
		if r.Verb == engine.Read {
			continue
		}
		written, err := p.run(ctx, draft, r)
		if err != nil {
			return err
		}
		if put, ok := written.(*conclavev1.PutResponse); ok {
			out.Version = put.Version
		}
	}
	switch {
	case !p.from.versioned():
	case p.to.versioned():
		kept, err := p.to.Mount.Engine.Credentials.Values.CopyAges(p.callTo(draft, p.from.Mount, p.from.Name), p.callTo(draft, p.to.Mount, p.to.Name), p.copied)
		if err != nil {
			return err
		}
		if kept < len(p.copied) {
			out.Notes = append(out.Notes, fmt.Sprintf("the destination mount keeps only %d of %d versions", kept, len(p.copied)))
		}
	default:
		out.Notes = append(out.Notes, "metadata was not copied, and neither was the age, because the destination mount is not versioned")
	}
	return p.transfer(ctx, draft, tx)
}

type record struct {
	path string
	*engine.Record
}

// transfer puts the records of the draft into the request's transaction. The older versions of a
// long history are committed first. Nobody can read them until the secret's own record exists.
func (p *plan) transfer(ctx context.Context, draft, tx *state.Tx) error {
	var older []record
	size := 0
	for key, r := range draft.Written() {
		stored, exists, err := tx.Get(key.Path)
		switch {
		case err != nil:
			return err
		case r == nil:
			tx.Delete(key.Path)
		case !strings.HasPrefix(key.Path, p.to.Mount.Prefix+engine.Private):
			tx.Put(key.Path, r)
		case !exists || !bytes.Equal(stored.Value, r.Value):
			tx.Put(key.Path, r)
			older, size = append(older, record{key.Path, r}), size+len(r.Value)
		}
	}
	if size <= pieceBytes {
		return nil
	}
	_, err := engine.Ask(ctx, p.call, "history", func(ctx context.Context) (bool, error) { return true, p.stage(ctx, older) })
	return cmp.Or(err, error(fault.New(fault.Conflict, "%s changed while its history was copied; try again", p.from.path)))
}

func (p *plan) stage(ctx context.Context, records []record) error {
	for len(records) > 0 {
		n := 0
		for size := 0; n < len(records) && size < pieceBytes; n++ {
			size += len(records[n].Value)
		}
		_, err := domain.ChangeIn(ctx, p.store.Host, p.to.View.Namespace(), func(tx *state.Tx) error {
			guard.Allow(tx, []mount.Subject{{View: tx.View, Mount: p.to.Mount, Name: p.to.Name, Action: impact.Change}}) // the request decides again before it commits
			for _, r := range records[:n] {
				tx.Put(r.path, r.Record)
			}
			return cmp.Or(quota.CheckRoom(p.store.Full), p.checkDestination(tx))
		})
		if err != nil {
			return err
		}
		records = records[n:]
	}
	return nil
}
