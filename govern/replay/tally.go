package replay

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
)

// These keep a continuation within the size of a request.
const (
	maxCallers  = 500
	maxExamples = 3
	maxExample  = 160
)

// tally is a peerv1.ReplayTally that is being added to.
type tally struct {
	replayed        uint64
	unknown         map[string]uint64
	used            map[uint32]uint32
	denied, allowed effect
	// others are those of the other policies of a query, which have a position.
	others   map[string]*tally
	position uint64
}

type effect struct {
	requests uint64
	callers  map[string]*conclavev1.AffectedCaller
}

func newTally() *tally { return &tally{unknown: map[string]uint64{}, used: map[uint32]uint32{}} }

// tallyOf is the inverse of message.
func tallyOf(m *peerv1.ReplayTally) *tally {
	t := newTally()
	for name, other := range m.GetOthers() {
		t.addOther(name, other.GetPosition())
	}
	t.add(m)
	return t
}

func (t *tally) addOther(name string, position uint64) *tally {
	if t.others == nil {
		t.others = map[string]*tally{}
	}
	t.others[name] = newTally()
	t.others[name].position = position
	return t.others[name]
}

// add drops the other policies that a part lacks, because their sums would be incomplete.
func (t *tally) add(other *peerv1.ReplayTally) {
	for name, sum := range t.others {
		if part := other.GetOthers()[name]; part != nil {
			sum.add(part)
		} else {
			delete(t.others, name)
		}
	}
	t.replayed += other.GetReplayed()
	for reason, n := range other.GetUnknown() {
		t.unknown[reason] += n
	}
	for rule, capabilities := range other.GetUsed() {
		t.used[rule] |= capabilities
	}
	t.denied.add(other.GetDenied())
	t.allowed.add(other.GetAllowed())
}

func (t *tally) message() *peerv1.ReplayTally {
	m := &peerv1.ReplayTally{
		Replayed: t.replayed, Unknown: t.unknown, Used: t.used, Denied: t.denied.message(), Allowed: t.allowed.message(), Others: map[string]*peerv1.ReplayTally{},
	}
	for name, other := range t.others {
		m.Others[name] = &peerv1.ReplayTally{Replayed: other.replayed, Unknown: other.unknown, Used: other.used, Position: other.position}
	}
	return m
}

func (e *effect) add(other *conclavev1.PolicyEffect) {
	e.requests += other.GetRequests()
	for _, c := range other.GetCallers() {
		e.addCaller(c)
	}
}

// count adds one request.
func (e *effect) count(r *audit.Record, policies []string, example string) {
	if len(example) > maxExample {
		example = strings.ToValidUTF8(example[:maxExample], "") + "..."
	}
	e.requests++
	e.addCaller(&conclavev1.AffectedCaller{
		IdentityKind: r.Identity.Kind, IdentityName: r.Identity.Name, IdentityId: r.Identity.ID, EntityId: r.Entity, Policies: policies,
		Requests: 1, Last: timestamppb.New(r.Time), Examples: []string{example},
	})
}

func keyOf(c *conclavev1.AffectedCaller) string {
	return strings.Join(append([]string{c.IdentityName, c.IdentityKind, c.EntityId}, c.Policies...), "\x00")
}

func (e *effect) addCaller(c *conclavev1.AffectedCaller) {
	key := keyOf(c)
	known := e.callers[key]
	if known == nil {
		if e.callers == nil {
			e.callers = map[string]*conclavev1.AffectedCaller{}
		}
		if len(e.callers) < 20*maxCallers {
			e.callers[key] = c
		}
		return
	}
	if known.Requests += c.Requests; c.Last.AsTime().After(known.Last.AsTime()) {
		known.Last, known.IdentityId = c.Last, c.IdentityId
	}
	for _, example := range c.Examples {
		if len(known.Examples) < maxExamples && !slices.Contains(known.Examples, example) {
			known.Examples = append(known.Examples, example)
		}
	}
}

func (e *effect) message() *conclavev1.PolicyEffect {
	callers := slices.SortedFunc(maps.Values(e.callers), func(a, b *conclavev1.AffectedCaller) int {
		return cmp.Or(cmp.Compare(b.Requests, a.Requests), strings.Compare(keyOf(a), keyOf(b)))
	})
	return &conclavev1.PolicyEffect{Requests: e.requests, Callers: callers[:min(len(callers), maxCallers)]}
}
