package placement

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// parse reads members such as "A/x:Vl": datacenter A, zone x, then L leader, V voter or n neither,
// and s silent, l lost, g gone, u not steady, f unfit, r replica, p preferred. They are numbered
// from 1.
func parse(text string) (nodes []Node) {
	for i, field := range strings.Fields(text) {
		place, state, _ := strings.Cut(field, ":")
		has := func(letters string) bool { return strings.ContainsAny(state, letters) }
		n := Node{ID: fmt.Sprint(i + 1), Leader: has("L"), Voter: has("LV"), Replica: has("r"), Preferred: has("p")}
		n.Datacenter, n.Zone, _ = strings.Cut(place, "/")
		n.Health = Health(one(has("s")) + 2*one(has("l")) + 3*one(has("g")))
		n.CaughtUp, n.Steady = !down(n), !down(n) && !has("uf")
		n.Unfit = has("f")
		nodes = append(nodes, n)
	}
	return nodes
}

func voting(nodes []Node) []Node { return filter(nodes, func(n Node) bool { return n.Voter }) }

// settle takes steps until there is none, and checks each.
func settle(t *testing.T, nodes []Node) (steps []string) {
	t.Helper()
	for {
		step := take(t, nodes)
		if step == "" {
			return steps
		}
		if slices.ContainsFunc(steps, func(s string) bool { return s[1:] == step[1:] }) {
			t.Fatalf("%s after %v undoes a step: %+v", step, steps, nodes)
		}
		steps = append(steps, step)
	}
}

// take takes one step, and checks it.
func take(t *testing.T, nodes []Node) string {
	t.Helper()
	step := Next(nodes)
	if step == (Step{}) {
		return ""
	}
	n := &nodes[slices.IndexFunc(nodes, func(n Node) bool { return n.ID == step.ID })]
	if n.Voter == step.Vote || n.Leader || step.Vote && (n.Replica || !n.CaughtUp) {
		t.Fatalf("%+v for %+v", step, *n)
	}
	had := quorate(nodes)
	if n.Voter = step.Vote; had && !quorate(nodes) {
		t.Fatalf("%+v loses the majority: %+v", step, nodes)
	}
	if step.Vote {
		return "+" + n.ID
	}
	return "-" + n.ID
}

// quorate reports whether more than half of the voters answer, when those in some datacenters do
// not.
func quorate(nodes []Node, without ...string) bool {
	lead := 0
	for _, n := range voting(nodes) {
		lead += 2*one(n.Health == Up && !slices.Contains(without, n.Datacenter)) - 1
	}
	return lead > 0
}

func TestSteps(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ name, nodes, want string }{
		{"no labels: all vote", ":L :n :n :n :n :n :n", "+2 +3 +4 +5 +6 +7"},
		{"no labels: a lost voter stays", ":L :V :Vg :n", ""},
		{"one datacenter: as without labels", "A:L A:V A:V A:V A:V A:V A:Vg A:n", ""},
		{"two zones: as without labels", "A/x:L A/x:V A/x:V A/y:n", ""},
		{"replicas elsewhere make no sites", "A:L A:V A:Vg A:n B:nr", ""},
		{"two nodes", "A:L B:n", "+2"},
		{"2+2+1", "A:L A:n A:n B:n B:n B:n C:n C:n C:n", "+4 +7 +2 +5"},
		{"the first site gives votes up", "A:L A:V A:V B:V B:V C:n", "+6 -3"},
		{"nine voters become five", "A:L A:V A:V B:V B:V B:V C:V C:V C:V", "-3 -6 -8 -9"},
		{"3+1+1 would not survive", "A:L A:V A:V B:V C:V", "-2 -3"},
		{"nor would 2+1+1", "A:L A:V B:V C:V", "-2"},
		{"one voter a zone", "A/x:L A/x:V A/y:V A/y:n A/z:n A/z:n", "+5 -2"},
		{"one voter a zone in each datacenter", "A/x:L A/x:n A/y:n B/x:n B/x:n B/y:n C/x:n", "+4 +7 +3 +6"},
		{"one datacenter keeps its five voters", "A/x:L A/x:V A/y:V A/y:V A/z:V", ""},
		{"and spreads them", "A/x:L A/x:V A/x:V A/y:V A/y:V A/z:n", "+6 -3"},
		{"and replaces them", "A/x:L A/x:V A/y:V A/y:V A/z:Vl A/z:n", "+6 -5"},
		{"of five zones, the lost voter leaves first", "A/v:L A/w:V A/x:V A/y:Vl A/z:Vl A/z:n", "-5 +6"},
		{"a silent voter is waited for", "A:L B:V C:Vs C:n", ""},
		{"a lost voter is replaced", "A:L B:V C:Vl C:n", "-3 +4"},
		{"from its own zone", "A/x:L A/x:n A/y:V A/z:Vl A/z:n", "-4 +5"},
		{"not by a replica", "A:L B:V C:Vl C:nr", ""},
		{"not by a standby that has just failed", "A:L B:V C:Vl C:nu", ""},
		{"who returns stays a standby", "A:L B:V C:n C:V", ""},
		{"a lost site gives no other the majority", "A:L A:V A:n B:V B:V C:Vl", ""},
		{"until it is gone", "A:L A:V A:n B:V B:V C:Vg", "-6 +3"},
		{"and it gets its vote back", "A:L A:V A:V B:V B:V C:n", "+6 -3"},
		{"a lost site leaves one vote to another", "A:Vl A:Vl B:L B:V C:V C:n", "-2 +6"},
		{"three survive where five with one gone do not", "A:L A:V B:V B:Vg C:V", "-4 -2"},
		{"no spreading during an outage", "A:L A:V A:V B:Vl C:V", ""},
		{"sealed voters are the first to go", "A/x:L A/x:V B/x:Vu B/x:V C/x:Vu", "-2 -3"},
		{"a voter that is sealed for a moment stays", "A:L B:V C:Vu C:n", ""},
		{"one that stays sealed is replaced", "A:L B:V C:Vf C:n", "+4 -3"},
		{"half-labelled clusters keep their voters", "A:L B:V :V :V :V", ""},
		{"also when they replace one", "A:L B:V :V :V :Vl :n", "+6 -5"},
		{"the preferred site has two votes", "A:L A:V B:V B:V C:Vp C:np", "+6 -4"},
		{"and the majority of two sites", "A:L A:V B:Vp B:np", "+4 -2"},
	} {
		if got := strings.Join(settle(t, parse(test.nodes)), " "); got != test.want {
			t.Errorf("%s: %s takes the steps %q, want %q", test.name, test.nodes, got, test.want)
		}
	}
}

func randomCluster(r *rand.Rand) []Node {
	datacenters, zones, preferred := 1+r.IntN(4), r.IntN(5), string(rune('A'+r.IntN(6)))
	nodes := make([]Node, 1+r.IntN(11))
	for i := range nodes {
		n := Node{ID: fmt.Sprint(i), Datacenter: string(rune('A' + r.IntN(datacenters))), Leader: i == 0, CaughtUp: true, Steady: true}
		if zones > 0 && r.IntN(8) > 0 {
			n.Zone = fmt.Sprint(r.IntN(zones))
		}
		n.Voter, n.Preferred = n.Leader || r.IntN(2) == 0, n.Datacenter == preferred
		n.Replica = !n.Voter && r.IntN(6) == 0
		nodes[i] = n
	}
	return nodes
}

// disturb changes the health of a member, or elects it. A majority is left.
func disturb(r *rand.Rand, nodes []Node) {
	n := &nodes[r.IntN(len(nodes))]
	switch before := *n; {
	case n.Leader:
	case n.Voter && n.Health == Up && r.IntN(4) == 0:
		elect(nodes, n.ID)
	default:
		n.Health = Health(max(0, r.IntN(6)-2))
		n.CaughtUp = n.Health == Up && r.IntN(8) > 0
		n.Steady = n.CaughtUp && r.IntN(8) > 0
		n.Unfit = n.Health == Up && !n.Steady && r.IntN(2) == 0
		if !quorate(nodes) {
			*n = before
		}
	}
}

func elect(nodes []Node, id string) {
	for i := range nodes {
		nodes[i].Leader = nodes[i].ID == id
	}
}

// Members fail and return between any two steps. No step loses the majority, and whenever the
// failures pause, the steps end without undoing each other (take and settle check that).
func TestRandomFailuresSettle(t *testing.T) {
	t.Parallel()
	run := testsize.Seed(t)
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, run))
		nodes := randomCluster(r)
		for range 20 {
			disturb(r, nodes)
			before := voting(nodes)
			if r.IntN(3) == 0 {
				settle(t, nodes)
			} else {
				take(t, nodes)
			}
			if layoutOf(nodes).sites == 0 && len(voting(nodes)) < len(before) {
				t.Fatalf("seed %d: a cluster without sites has lost a voter: %+v", seed, nodes)
			}
		}
		for i := range nodes {
			nodes[i].Health, nodes[i].CaughtUp, nodes[i].Steady, nodes[i].Unfit = Up, true, true, false
		}
		settle(t, nodes)
		if problem := judge(nodes); problem != "" {
			t.Fatalf("seed %d: %s: %+v", seed, problem, nodes)
		}
		// The result depends neither on the order of the members nor on which voter leads.
		r.Shuffle(len(nodes), func(i, j int) { nodes[i], nodes[j] = nodes[j], nodes[i] })
		elect(nodes, voting(nodes)[0].ID)
		if steps := settle(t, nodes); steps != nil {
			t.Fatalf("seed %d: another leader takes the steps %v: %+v", seed, steps, nodes)
		}
	}
}

// judge says what is wrong with the voters of a healthy cluster in several datacenters.
func judge(nodes []Node) string {
	able, voters := filter(nodes, func(n Node) bool { return !n.Replica }), voting(nodes)
	datacenters := named(able, func(n Node) string { return n.Datacenter })
	if datacenters < 2 {
		return ""
	}
	if len(voters) != 5 && len(voters) != min(3, len(able)) {
		return "neither three nor five vote"
	}
	for _, n := range able {
		switch {
		case datacenters >= 3 && !quorate(nodes, n.Datacenter):
			return "the loss of " + n.Datacenter + " stops the cluster"
		case inZone(voters, n) > 1 && (datacenters >= 3 || len(voters) > 3):
			return "two vote in the zone of " + n.ID
		case n.Preferred && !slices.ContainsFunc(voters, func(n Node) bool { return n.Preferred }):
			return "nobody votes in the preferred datacenter"
		}
	}
	return ""
}

func TestSites(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	nodes := parse("A:L A:V B:V B:V C:V D:nr")
	for i, trip := range []time.Duration{0, ms, 41 * ms, 40 * ms, 80 * ms, 150 * ms} {
		nodes[i].RoundTrip = trip
	}
	want := []Site{
		{Datacenter: "A", Nodes: 2, Voters: 2, Answering: 2, Leads: true, Write: 40 * ms},
		{Datacenter: "B", Nodes: 2, Voters: 2, Answering: 2, Write: 80 * ms},
		{Datacenter: "C", Nodes: 1, Voters: 1, Answering: 1, Write: 120 * ms, Spare: 1},
		{Datacenter: "D", Nodes: 1, Answering: 1, Write: 190 * ms, Spare: 2},
	}
	if diff := cmp.Diff(want, Sites(nodes)); diff != "" {
		t.Error(diff)
	}
	nodes[2].Health, nodes[3].Health = Lost, Lost
	if got := Sites(nodes); got[0].Write != 80*ms || got[1].Write != 0 || got[1].Spare != 0 || got[2].Spare != -1 {
		t.Errorf("without B: %+v", got)
	}
	if got := Sites(parse("A:L A:V A:V")); got != nil {
		t.Errorf("one place has the sites %+v", got)
	}
	for text, want := range map[string]string{
		"A:L A:V B:V B:V C:V":           "",
		"A:L A:V B:V":                   "", // two sites can do no better
		"A:L A:V B:Vl B:Vl C:V D:nr":    "AC",
		"A:L A:V B:V B:Vl C:V":          "A",
		"A/x:L A/x:V A/x:V A/y:V A/z:V": "x",
	} {
		got := ""
		for _, s := range Critical(parse(text)) {
			got += s.Name()
		}
		if got != want {
			t.Errorf("%s depends on %q, want %q", text, got, want)
		}
	}
}
