package rollout

import (
	"cmp"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// At most one in this many programs is in its turn.
const concurrentShare = 5

// scope is all programs of an app, or those with one command.
type scope struct {
	all     bool
	command string
}

func scopesOf(p readers.Program) [2]scope {
	return [2]scope{{all: true}, {command: p.Program.GetCommand()}}
}

// cohort is the programs of a scope that take the same changes.
type cohort struct {
	scope
	changes string
}

// queue counts the programs that limit further turns.
type queue struct {
	*fleet
	busy          map[scope]int
	asked, passed map[cohort]int
	// listens has the commands with a program that listens on a port.
	listens map[string]bool
}

func (f *fleet) isBusy(p readers.Program) bool {
	if p.HasStopped() || !takesTurns(p) {
		return false
	}
	if p.Program.State == turn.Waiting {
		return f.hasOpenGrant(p)
	}
	return turn.IsDisturbed(p.Program.State) && !f.hasLostTurn(p)
}

func (f *fleet) queue() *queue {
	q := &queue{f, map[scope]int{}, map[cohort]int{}, map[cohort]int{}, map[string]bool{}}
	for _, p := range f.programs {
		if p.HasStopped() || !takesTurns(p) || f.isSilent(p) {
			continue
		}
		q.listens[p.Program.Command] = q.listens[p.Program.Command] || p.Program.Ports > 0
		all, o := p.Program.Changes, p.Program.Outcome
		if p.Program.State == "" {
			all = o.GetChanges()
		}
		key := keyOf(all)
		for _, s := range scopesOf(p) {
			if f.isBusy(p) {
				q.busy[s]++
			}
			if p.Program.State != "" || o != nil {
				q.asked[cohort{s, key}]++
			}
			// Nothing is gained by serving one at a time programs that do not read in their turns.
			if p.Program.State == "" && (o.GetResult() == turn.Passed || o.GetResult() == turn.Unread) {
				q.passed[cohort{s, key}]++
			}
		}
	}
	return q
}

// admits reports whether a waiting program can begin. One goes first. Then as many can update
// concurrently as have passed, up to a share of those that have asked.
func (q *queue) admits(p readers.Program) bool {
	key := keyOf(p.Program.Changes)
	for _, s := range scopesOf(p) {
		limit := 1
		if q.turns {
			c := cohort{s, key}
			limit = max(1, min(q.passed[c], q.asked[c]/concurrentShare))
		}
		if q.busy[s] >= limit {
			return false
		}
	}
	return true
}

// grantTurns serves the waiting programs in order. One that listens on no port goes first, because
// it may still be starting, and then cannot stand in for another.
func (f *fleet) grantTurns() {
	var waiting []int
	for i, p := range f.programs {
		asks := p.Program.GetState() == turn.Waiting && takesTurns(p) && !p.Adopted
		if asks && p.Grant == nil && !p.HasStopped() {
			waiting = append(waiting, i)
		}
	}
	if len(waiting) == 0 {
		return
	}
	slices.SortStableFunc(waiting, func(i, j int) int {
		a, b := f.programs[i], f.programs[j]
		return cmp.Or(cmp.Compare(min(a.Program.Ports, 1), min(b.Program.Ports, 1)), cmp.Compare(a.Asked, b.Asked))
	})
	q := f.queue()
	for _, i := range waiting {
		p := f.programs[i]
		urgent := f.isUrgent(p, p.Program.Changes)
		mayBegin := urgent || f.stopFor(p.Program.Changes) == nil && (q.admits(p) || inject.Off("rollout-turns"))
		if !mayBegin || !f.hasRoom() {
			continue
		}
		f.edit(i).Grant = &peerv1.Grant{Time: f.now.Unix(), Urgent: urgent, Listens: q.listens[p.Program.Command]}
		for _, s := range scopesOf(p) {
			q.busy[s]++
		}
	}
}
