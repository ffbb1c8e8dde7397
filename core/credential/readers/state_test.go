package readers

import (
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/fsm"
)

func TestTheFirstMatchingStateApplies(t *testing.T) {
	t.Parallel()
	empty := fsm.New(fsm.Options{})
	if err := empty.SetDeriver(state.NewDeriver(keyring.New("test"), new(state.Feed), nil)); err != nil {
		t.Fatal(err)
	}
	v, _ := state.From(empty.State()) // each token has ended
	ago := func(d time.Duration) int64 { return start.Add(-d).Unix() }
	machine, alone := &peerv1.Author{EntityId: "e"}, new(peerv1.Author)
	for name, c := range map[string]struct {
		reader *peerv1.Reader
		want   State
	}{
		"signed off":             {&peerv1.Reader{Instance: "a", Confirms: true, SignedOff: ago(7 * time.Minute)}, Stopped},
		"never confirmed":        {&peerv1.Reader{Instance: "a", SignedOff: ago(time.Minute)}, Stopped},
		"just signed off":        {&peerv1.Reader{Instance: "a", Confirms: true, SignedOff: ago(time.Minute)}, Restarting},
		"a person signed off":    {&peerv1.Reader{Kind: Person, Instance: "a", Confirms: true, SignedOff: ago(time.Minute)}, Stopped},
		"a service token ended":  {&peerv1.Reader{Kind: Token, Instance: "a", Who: alone, Last: ago(0)}, CutOff},
		"a person's login ended": {&peerv1.Reader{Kind: Person, Instance: "a", Who: machine, Last: ago(0)}, CutOff},
		"a machine logs in":      {&peerv1.Reader{Kind: Token, Instance: "a", Who: machine, Last: ago(35 * time.Hour)}, Running},
		"only confirms":          {&peerv1.Reader{Kind: Certificate, Confirms: true, Who: alone, Last: ago(0)}, Running},
		"only reads":             {&peerv1.Reader{Kind: Token, Who: alone, Last: ago(0)}, Unconfirmed},
		"killed":                 {&peerv1.Reader{Kind: Certificate, Instance: "a", Who: alone, Last: ago(37 * time.Hour)}, Silent},
		"no longer tracked":      {&peerv1.Reader{Instance: "a", Untracked: true, SignedOff: ago(time.Hour)}, Silent},
	} {
		if got := StateOf(v, c.reader, start); got != c.want {
			t.Errorf("%s: got the state %d, want %d", name, got, c.want)
		}
	}
}
