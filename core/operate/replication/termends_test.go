package replication

import (
	"crypto/ed25519"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// loggedHost is a fakeHost whose node knows where its terms have ended.
type loggedHost struct {
	*fakeHost
	ends []uint64
}

type loggedNode struct {
	domain.Node
	ends []uint64
}

func (h *loggedHost) Node() domain.Node { return loggedNode{h.fakeHost.Node(), h.ends} }

func (n loggedNode) TermEnd(index uint64) (uint64, bool) {
	for _, end := range n.ends {
		if index <= end {
			return end, true
		}
	}
	return 0, false
}

// A leader of version 0.2.0 stamps without recording term ends, and may send a cursor that lies
// between its election and its stamp.
func TestTermEndsBesideEarlierVersions(t *testing.T) {
	t.Parallel()
	earlier, h := newStore(t, keyring.New("test"), func(r *peerv1.PairRecord) { r.Role, r.PartnerKey = primary, random(ed25519.PublicKeySize) })
	host := &loggedHost{fakeHost: h}
	current := &Store{host: host}
	pull := func(in *peerv1.PullRequest) (*peerv1.PullPage, error) {
		in.KeysSum, in.MaxBytes = keysSum(h.view()), pageBytes
		return current.page(h.view(), new(peerv1.PairRecord), in)
	}
	var last []*peerv1.PullCursor // of each term
	for _, leader := range []*Store{earlier, current, earlier, earlier, current} {
		page, err := pull(new(peerv1.PullRequest))
		check(t, err)
		last, host.ends = append(last, page.Cursor), append(host.ends, h.index)
		check(t, leader.change(t.Context(), func(tx *state.Tx, _ *peerv1.PairRecord) error {
			tx.PutOpen("elected", []byte{1})
			return nil
		}))
		check(t, leader.stamp(t.Context()))
	}
	for term, cursor := range last {
		if page, err := pull(&peerv1.PullRequest{Cursor: cursor, Reached: cursor}); err != nil || page.Restart {
			t.Errorf("term %d: a follower at its end does not continue: %v", term, err)
		}
		beyond := proto.CloneOf(cursor)
		beyond.Index++
		if _, err := pull(&peerv1.PullRequest{Cursor: beyond, Reached: beyond}); !fault.Is(err, fault.Precondition) {
			t.Errorf("term %d: a complete copy beyond its end is not rejected: %v", term, err)
		}
		if page, err := pull(&peerv1.PullRequest{Cursor: beyond, Reached: cursor}); err != nil || !page.Restart {
			t.Errorf("term %d: an incomplete copy beyond its end does not begin again: %v", term, err)
		}
	}
}
