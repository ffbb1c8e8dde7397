package replication

import (
	"errors"
	"fmt"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/engine"
)

// The first piece of a page that was broken off stayed in the inbox. The primary sent the page
// again without a token that it had revoked meanwhile, and the inbox brought the token back.
func TestInterruptedPageIsDropped(t *testing.T) {
	t.Parallel()
	ctx, ring := t.Context(), keyring.New("test")
	source, theirs := newStore(t, ring, func(r *peerv1.PairRecord) { r.Role = primary })
	written := func(prefix string, n int) (changes []*peerv1.SealedChange) {
		check(t, source.change(ctx, func(tx *state.Tx, _ *peerv1.PairRecord) error {
			for i := range n {
				tx.Put(fmt.Sprint(prefix, i), new(engine.Record))
			}
			return nil
		}))
		v := theirs.view()
		for name := range v.Names(prefix) {
			r, _ := v.State().Get(name)
			value, _ := v.Copy(r)
			changes = append(changes, &peerv1.SealedChange{Name: []byte(name), Value: value})
		}
		return changes
	}
	token, others := written("token/", 1), written("other/", state.MaxChanged)

	s, ours := newStore(t, ring, func(r *peerv1.PairRecord) { r.Role, r.Cursor = follower, &peerv1.PullCursor{Copying: true} })
	pull := func(changes []*peerv1.SealedChange) error {
		r, _, err := s.record()
		check(t, err)
		return s.store(ctx, r, &peerv1.PullPage{
			Changes: changes, Restart: r.Cursor == nil, Covers: true, Cursor: &peerv1.PullCursor{Index: 1}, Mark: &peerv1.PullMark{AsOf: 1},
		})
	}
	settle := func() {
		for pause := false; !pause; {
			d, err := s.step(ctx, &session{store: s})
			check(t, err)
			pause = d > 0
		}
	}
	ours.failAt = ours.index + 2
	err := pull(append(token, others...))
	if waiting, _ := firstInInbox(ours.view()); !errors.Is(err, errLost) || waiting == "" {
		t.Fatalf("the page was not broken off after its first piece: %v", err)
	}
	settle()
	if waiting, _ := firstInInbox(ours.view()); waiting != "" {
		t.Error("the piece is still in the inbox before the next pull")
	}
	check(t, pull(others))
	settle()
	if v := ours.view(); v.Count("token/") != 0 || v.Count("other/") != len(others) {
		t.Errorf("the copy has %d revoked tokens, and %d of %d other records", v.Count("token/"), v.Count("other/"), len(others))
	}
}
