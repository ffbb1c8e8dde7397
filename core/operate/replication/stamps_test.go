package replication

import (
	"crypto/ed25519"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Only the cursor was compared, which a follower drops with a copy that it has given up.
func TestAnotherHistoryIsRefused(t *testing.T) {
	t.Parallel()
	s, h := newStore(t, keyring.New("test"), func(r *peerv1.PairRecord) { r.Role, r.PartnerKey = primary, random(ed25519.PublicKeySize) })
	pull := func(in *peerv1.PullRequest) (*peerv1.PullPage, error) {
		in.KeysSum, in.MaxBytes = keysSum(h.view()), pageBytes
		return s.page(h.view(), new(peerv1.PairRecord), in)
	}
	page, err := pull(new(peerv1.PullRequest))
	check(t, err)
	for range maxStamps - 1 {
		check(t, s.stamp(t.Context()))
	}
	for name, c := range map[string]struct {
		change  func(*peerv1.PullCursor)
		refused bool
	}{
		"the same history": {func(*peerv1.PullCursor) {}, false},
		"another stamp":    {func(c *peerv1.PullCursor) { c.Stamp = random(stampSize) }, true},
		"a later leader's": {func(c *peerv1.PullCursor) { c.Index++ }, true},
		"a longer log":     {func(c *peerv1.PullCursor) { c.Index, c.Stamp = h.index+1, nil }, true},
		"a later epoch":    {func(c *peerv1.PullCursor) { c.Epoch++ }, true},
	} {
		cursor := proto.CloneOf(page.Cursor)
		c.change(cursor)
		for _, in := range []*peerv1.PullRequest{{Cursor: cursor}, {Reached: cursor}} {
			if _, err := pull(in); fault.Is(err, fault.Precondition) != c.refused {
				t.Errorf("%s, %v: %v", name, in, err)
			}
		}
	}
	check(t, s.stamp(t.Context()))
	if stampAt(h.State(), page.Cursor.Index) != nil {
		t.Errorf("more than %d stamps are kept", maxStamps)
	}
}
