package turn

import (
	"cmp"
	"maps"
	"slices"
)

// census is a fleet with its programs sorted into groups.
type census struct {
	*Fleet
	// rosters has every group of which a program has a record.
	rosters map[string]*roster
	excused map[string]bool
	// counted are the IDs of adopted servers, each of which can have several records.
	counted map[string]bool
	app     turns
}

// roster is what the reports say about a group.
type roster struct {
	turns
	// all are its records, and members the programs that respond and are not excused.
	all, members []*Program
	// away is how many programs were just stopped, and have no successor yet. Left are the records
	// of all that were just stopped.
	away int
	left []*Program
	// unavailable counts the programs that are not known to work, and repairs the turns of those
	// that did not work before.
	unavailable, repairs int
	// lastStart is that of the youngest program that is healthy, or was until it was stopped.
	lastStart int64
	// missing is sorted by host.
	missing []Missing
	tests   map[string]test
	rank    int
}

// turns counts the programs of a group or an app.
type turns struct {
	// updating counts the turns of healthy programs.
	size, updating int
	// passed counts the programs that have passed, by Versions.key.
	passed map[string]int
}

// The ranks of groups. A higher one is a better test of a value.
const (
	onlyRuns = iota
	hasPort
	hasCheck
)

// test is what a group has shown about a secret.
type test struct {
	// lowest is the oldest version of a program, and passed the newest with which one is healthy.
	lowest, passed uint32
	isFailing      bool
}

// hasYetToPass is false for a group that does not use the secret.
func (t test) hasYetToPass(version uint32) bool { return t.lowest != 0 && t.passed < version }

// holdsBack reports whether the group keeps a version from starts. Programs that are only starting
// with it do not, because their checks can need each other.
func (t test) holdsBack(version uint32) bool {
	return t.hasYetToPass(version) && (t.lowest < version || t.isFailing)
}

func lower(a, b uint32) uint32 { return min(cmp.Or(a, b), b) }

func (f *Fleet) census() *census {
	c := &census{Fleet: f, rosters: map[string]*roster{}, excused: map[string]bool{}, counted: map[string]bool{}}
	for _, id := range f.Excused {
		c.excused[id] = true
	}
	for i := range f.Programs {
		if p := &f.Programs[i]; p.HasGroup() {
			r := c.roster(p.Group)
			r.all = append(r.all, p)
		}
	}
	for name, r := range c.rosters {
		c.count(r)
		r.evaluate()
		r.missing = c.missingIn(r, f.Group(name).Missing)
	}
	return c
}

func (c *census) roster(group string) *roster {
	if c.rosters[group] == nil {
		c.rosters[group] = new(roster)
	}
	return c.rosters[group]
}

func (c *census) count(r *roster) {
	var silent []*Program
	for _, p := range r.all {
		isBusy := c.IsBusy(p)
		switch {
		case c.isExcused(p):
		case p.SignedOff != 0:
			if p.TakesTurns() && len(p.Has) > 0 && !c.isOlder(p.SignedOff, ResponseTime()) {
				r.left = append(r.left, p)
			}
			if p.Health == Healthy && !c.isMissing(p) {
				r.lastStart = max(r.lastStart, p.Started)
			}
		case !isBusy && c.IsSilent(p):
			silent = append(silent, p)
		default:
			c.addMember(r, p, isBusy)
		}
		if isBusy {
			c.begin(r, p)
		}
	}
	r.away = r.countAway()
	absent := r.away
	for _, p := range silent {
		if p.Health != "" && p.Reported > r.lastStart {
			absent++
		}
	}
	r.size, r.unavailable = r.size+absent, r.unavailable+absent
}

func (c *census) addMember(r *roster, p *Program, isBusy bool) {
	r.members = append(r.members, p)
	if p.isHealthy() && !IsDisturbed(p.Step) {
		r.lastStart = max(r.lastStart, p.Started)
	}
	if !p.TakesTurns() {
		return
	}
	// A program looks at its health before it asks for a turn.
	isYetToRespond := p.Step == "" && p.Health != "" && len(c.expected(p)) > 0
	if p.isSick() || isYetToRespond && !isBusy {
		r.unavailable++
	}
	if p.Adopted {
		if c.counted[p.ID] {
			return
		}
		c.counted[p.ID] = true
	}
	for _, t := range []*turns{&r.turns, &c.app} {
		t.size++
		// Nothing is gained by serving one at a time programs that do not read in their turns.
		if p.Step == "" && (p.Outcome.Result == Passed || p.Outcome.Result == Unread) {
			if t.passed == nil {
				t.passed = map[string]int{}
			}
			t.passed[p.Outcome.Changes.key()]++
		}
	}
}

// begin counts the turn of a program.
func (c *census) begin(r *roster, p *Program) {
	if p.isSick() {
		r.repairs++
		return
	}
	r.unavailable++
	r.updating++
	c.app.updating++
}

// countAway pairs the programs that were just stopped with the starts since then. A successor signs
// a killed program off, and so can be a second older than that.
func (r *roster) countAway() int {
	if len(r.left) == 0 {
		return 0
	}
	first := slices.MinFunc(r.left, func(a, b *Program) int { return cmp.Compare(a.SignedOff, b.SignedOff) })
	away := len(r.left)
	for _, p := range r.all {
		if p != first && p.Started >= first.SignedOff-1 {
			away--
		}
	}
	return max(away, 0)
}

// runs reports whether the group has a program, or expects one back.
func (r *roster) runs() bool { return len(r.members) > 0 || r.away > 0 }

// testers are the programs whose versions a rollout waits for.
func (r *roster) testers() []*Program {
	if len(r.members) == 0 && r.away > 0 {
		return r.left
	}
	return r.members
}

func (r *roster) evaluate() {
	r.tests = map[string]test{}
	for _, p := range slices.Concat(r.members, r.left) { // a successor has no port while it starts
		if p.Checked {
			r.rank = hasCheck
		} else if p.Listens {
			r.rank = max(r.rank, hasPort)
		}
	}
	for _, p := range r.testers() {
		for _, v := range p.Has {
			t := r.tests[v.Secret]
			t.lowest = lower(t.lowest, p.tested(v.Secret))
			t.passed = max(t.passed, p.passed(v.Secret))
			t.isFailing = t.isFailing || p.isFailing()
			r.tests[v.Secret] = t
		}
	}
}

// tested returns the version of a secret that a program has, or has not read in its turn.
func (p *Program) tested(secret string) uint32 {
	if p.Outcome.Result == Unread {
		return max(p.Has.Of(secret), p.Outcome.Changes.Of(secret))
	}
	return p.Has.Of(secret)
}

// passed returns the version of a secret with which a program is healthy, or 0.
func (p *Program) passed(secret string) uint32 {
	version := p.tested(secret)
	isUnderTest := IsDisturbed(p.Step) && p.Changes.Of(secret) == version
	if isUnderTest || !p.isHealthy() {
		return 0
	}
	return version
}

// place identifies the crashes of a program across its restarts.
func (p *Program) place() string { return p.Group + "@" + p.Host }

// isExcused reports whether a person has let the rollout continue without a program, or without the
// restart loop that it is part of.
func (c *census) isExcused(p *Program) bool {
	if len(c.excused) == 0 {
		return false
	}
	hasNeverWorked := p.Health == Starting || p.Health == Down
	return c.excused[p.ID] || hasNeverWorked && c.excused[p.place()]
}

// isMissing reports whether a program has disappeared in its turn, or crashed.
func (c *census) isMissing(p *Program) bool {
	o := p.Outcome
	switch {
	case o.Position < c.Retry:
		return false
	case p.SignedOff == 0:
		return p.isLost()
	case o.Result == Undecided: // the outcome and the sign-off can be in consecutive seconds
		return p.SignedOff <= o.Time+1
	}
	return o.Result == Ended || o.Result == Crashed && !c.excused[p.place()]
}

// missingIn returns the last missing program on each host, by the rule on missing programs. While
// none of the group runs, only a failure with the newest versions applies.
func (c *census) missingIn(r *roster, stored Missing) []Missing {
	byHost := map[string]Missing{}
	hasReturned := slices.ContainsFunc(r.members, func(p *Program) bool { return p.ID == stored.Program && p.isHealthy() })
	if len(r.members) > 0 && !hasReturned && stored.Time > r.lastStart {
		byHost[stored.Host] = stored
	}
	for _, p := range r.all {
		if !c.isMissing(p) || p.Reported <= r.lastStart || p.Reported < byHost[p.Host].Time {
			continue
		}
		m := Missing{Program: p.ID, Host: p.Host, Result: p.Outcome.Result, Detail: p.Outcome.Detail, Changes: p.Has, Time: p.Reported}
		for _, v := range p.Outcome.Changes {
			m.Changes = m.Changes.With(v)
		}
		if len(r.members) > 0 || len(c.successors(m.Changes)) == 0 {
			byHost[p.Host] = m
		}
	}
	return slices.SortedFunc(maps.Values(byHost), func(a, b Missing) int { return cmp.Compare(a.Host, b.Host) })
}
