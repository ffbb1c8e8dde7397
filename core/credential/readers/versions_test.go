package readers

import (
	"math/rand/v2"
	"slices"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestRangesAgreeWithAListOfVersions(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	for range 500 {
		var all, stored Versions
		want := map[uint32]Certainty{}
		for range random.IntN(30) {
			first, c := uint32(random.IntN(60)), Certainty(random.IntN(3))
			added := Between(first, first+uint32(random.IntN(3)), c)
			for n := range uint32(64) {
				want[n] = max(want[n], added.At(n))
			}
			all, stored = all.Union(added), decodeVersions(encodeVersions(stored.Union(added)))
		}
		if len(stored) > maxRanges {
			t.Fatalf("%d ranges are stored", len(stored))
		}
		for n := range uint32(64) {
			isMissed, isInvented := want[n] != No && stored.At(n) == No, stored.At(n) == Certain && want[n] != Certain
			if all.At(n) != want[n] || isMissed || isInvented {
				t.Fatalf("version %d has the certainty %d, but %d in %#v, and %d in %#v", n, want[n], all.At(n), all, stored.At(n), stored)
			}
		}
	}
}

func TestACopyRenumbersVersions(t *testing.T) {
	t.Parallel()
	received := Between(2, 3, Certain).Union(Between(5, 5, Possible))
	want := Versions{{0, 0, Possible}, {1, 1, Certain}, {3, 3, Possible}}
	if got := received.renumbered([]uint32{3, 4, 5}); !slices.Equal(got, want) {
		t.Errorf("got %#v, want %#v", got, want)
	}
}

func TestOlderRecordsAreCertainOnlyOfWhatWasRead(t *testing.T) {
	t.Parallel()
	const newest = 5
	for name, c := range map[string]struct {
		reader *peerv1.Reader
		want   Versions
	}{
		"a reader":           {&peerv1.Reader{Version: 3}, Versions{{1, 2, Possible}, {3, 3, Certain}}},
		"a stopped instance": {&peerv1.Reader{Version: 3, Instance: "a", SignedOff: 1}, Versions{{1, 2, Possible}, {3, 3, Certain}}},
		"a confirmation":     {&peerv1.Reader{Version: 3, Confirms: true}, Versions{{1, newest, Possible}}},
		"a sign-off":         {&peerv1.Reader{Version: 3, SignedOff: 1}, Versions{{1, newest, Possible}}},
		"a wrapped read":     {&peerv1.Reader{Wrapped: true}, Versions{{1, newest, Possible}}},
		"a writer":           {&peerv1.Reader{Kind: Writer, Version: 3, SignedOff: 1}, Versions{{3, 3, Possible}}},
	} {
		if deriveReceived(c.reader, newest); !slices.Equal(decodeVersions(c.reader.Received), c.want) {
			t.Errorf("%s has %v, want %#v", name, c.reader.Received, c.want)
		}
	}
}
