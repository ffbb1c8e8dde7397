package failover

import "testing"

func TestPairFollowsOnlyNewerEpochs(t *testing.T) {
	t.Parallel()
	east, west, north := &Cluster{ID: "east"}, &Cluster{ID: "west"}, &Cluster{ID: "north"}
	p := Pair{Home: "east"}
	for _, step := range []struct {
		what, from       string
		report           Report
		primary, standby *Cluster
	}{
		{"no pair", "east", Report{1, true, false, east, nil}, nil, nil},
		{"the context of a follower", "east", Report{1, false, false, east, west}, nil, nil},
		{"pairing", "east", Report{1, true, false, east, west}, east, west},
		{"the follower", "west", Report{5, false, false, west, east}, east, west},
		{"a promotion, seen with an expired token", "west", Report{11, true, false, nil, nil}, west, east},
		{"the unfenced former primary", "east", Report{2, true, false, east, west}, west, east},
		{"a node that is behind", "west", Report{5, false, false, west, nil}, west, east},
		{"unpairing", "west", Report{11, true, false, west, nil}, west, nil},
		{"the promotion of the unpaired cluster", "east", Report{21, true, false, east, nil}, west, nil},
		{"a new follower", "west", Report{11, true, false, west, north}, west, north},
		{"its promotion", "north", Report{21, true, false, north, west}, north, west},
	} {
		if p = p.After(step.from, step.report); p.Primary != step.primary || p.Standby != step.standby {
			t.Fatalf("%s: primary %v, standby %v", step.what, p.Primary, p.Standby)
		}
	}
}

// A client that had missed an unpairing switched to a copy that was promoted for a drill.
func TestDetachedClusterIsNoSuccessor(t *testing.T) {
	t.Parallel()
	p := Pair{Home: "a", Epoch: 1, Primary: &Cluster{ID: "a"}, Standby: &Cluster{ID: "b"}}
	if after := p.After("b", Report{Epoch: 11, Serving: true, Detached: true}); after != p {
		t.Errorf("the pair changed to %+v", after)
	}
}
