package replication

import (
	"bytes"
	"net"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/fsm"
)

// Messages of the link can arrive late, or from a former leader. None of them may undo a newer one.
func TestLateMessagesChangeNoRole(t *testing.T) {
	t.Parallel()
	type says = peerv1.PairStanding
	r := &peerv1.PairRecord{Role: primary}
	for i, step := range []struct {
		theirs *says
		role   peerv1.PairRole
	}{
		{&says{Switches: 1}, switching},
		{&says{}, switching},
		{&says{Switches: 2}, primary},
		{&says{Switches: 1}, primary},
		{&says{Switches: 3}, switching},
		{&says{Switches: 2}, switching},
		{&says{Promoted: 11}, fenced},
		{&says{Switches: 4}, fenced},
		{&says{Promoted: 11, Switches: 2}, fenced},
		{&says{Promoted: 21, Planned: true}, fenced},
	} {
		if react(r, step.theirs, 1); r.Role != step.role {
			t.Fatalf("after message %d the role is %v, not %v", i, r.Role, step.role)
		}
	}
}

func TestWindow(t *testing.T) {
	t.Parallel()
	name := func(b byte) fsm.Name { return fsm.Sealed([32]byte{b}) }
	var w window
	w.reset(10)
	// A record that is sealed anew has its old revision, and must not be taken for sent.
	w.add(13, []fsm.Applied{{Name: name(1), Revision: 11}, {Name: fsm.Open("x"), Revision: 12}, {Name: name(2), Revision: 3, Resealed: true}})
	if got, held := w.since(11); !held || !slices.Equal(got, []changed{{13, name(2)}}) {
		t.Errorf("since 11: %v, %v", got, held)
	}
	if _, held := w.since(9); held {
		t.Error("the window claims changes from before its start")
	}
	many := slices.Repeat([]fsm.Applied{{Name: name(3), Revision: 14}}, 2*windowSize)
	w.add(14, many)
	_, part := w.since(13)
	if _, after := w.since(14); part || !after {
		t.Errorf("after an overflow: a part of an entry counts as held: %v; what follows does: %v", part, after)
	}
}

func FuzzReceive(f *testing.F) {
	ours, theirs := net.Pipe()
	go func() {
		_ = (&conn{Conn: ours}).send(&peerv1.LinkRequest{Secret: []byte("x")})
		_ = ours.Close()
	}()
	var frame bytes.Buffer
	_, _ = frame.ReadFrom(theirs)
	f.Add(frame.Bytes())
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, b []byte) {
		in := new(peerv1.LinkRequest)
		if receive(bytes.NewReader(b), in, maxGreeting) == nil && proto.Size(in) > 2*maxGreeting {
			t.Errorf("a greeting of %d bytes was taken", proto.Size(in))
		}
	})
}

func FuzzParseToken(f *testing.F) {
	f.Add(tokenPrefix + "CgA")
	f.Fuzz(func(t *testing.T, text string) {
		if token, err := parseToken(text); err == nil && len(token.Addresses) == 0 {
			t.Error("a token without an address was taken")
		}
	})
}

func TestInboxIsBounded(t *testing.T) {
	t.Parallel()
	if overflows(1_000_000, 1_000_000, 10) || overflows(2_000_000, 1_000_000, 1_000_000) || !overflows(100_000, 1000, 1000) {
		t.Error("a full copy is to fit, and changes without end are not")
	}
}

func TestAddressesOfThePartnerAreChecked(t *testing.T) {
	t.Parallel()
	for _, addresses := range [][]string{nil, {"nowhere"}, slices.Repeat([]string{"a:1"}, maxAddresses+1)} {
		if checkStanding(&peerv1.PairStanding{Addresses: addresses}) == nil {
			t.Errorf("%v are taken", addresses)
		}
	}
}
