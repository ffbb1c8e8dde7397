package snapshot

import (
	"context"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/lostwrites"
	"github.com/conclave-secrets/conclave/core/state"
)

func (b *restoration) replay() *lostwrites.Replay {
	return &lostwrites.Replay{Host: b.Host, Mounts: b.Mounts, Caller: b.request.Caller, Send: b.request.Do, InRestore: true}
}

// since repeats or names the withdrawals after the snapshot.
func (b *restoration) since(ctx context.Context) error {
	if _, err := b.replay().Run(ctx, b.request.Changes, b.request.Logs); err != nil {
		return err
	}
	return domain.Read(b.Host, func(root *state.View) error {
		lost, err := lostwrites.Describe(root.Begin(false))
		b.out.Notes = slices.Concat(lost.GetUnknown(), b.out.Notes, lost.GetNotes())
		return err
	})
}

// restrictRemounted repeats the restrictions of the deleted mounts that were restored into their
// own cluster. All other mounts have kept theirs.
func (m *merger) restrictRemounted(ctx context.Context) error {
	for _, t := range m.remounted {
		if t.engine.Reapply == nil {
			continue
		}
		if len(m.request.Changes) == 0 {
			m.out.Notes = append(m.out.Notes, "keys in "+t.path+" that were disabled or retired after the snapshot work again, unless the restore has --audit")
		}
		for _, c := range m.request.Changes {
			if m.request.Verify || c.Restriction == "" || !strings.HasPrefix(strings.TrimPrefix(c.Namespace+"/"+c.Path, "/"), t.path) {
				continue
			}
			if err := m.batch.flush(ctx); err != nil {
				return err
			}
			note, err := m.replay().Repeat(ctx, c)
			if err != nil {
				return err
			}
			if note != "" {
				m.out.Notes = append(m.out.Notes, note)
			}
		}
	}
	return nil
}
