package turn

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// maxGroups bounds the record, and the work for each program.
const maxGroups = 100

// LimitGroups puts the programs of further groups into one, and further workloads into another.
// They start with the versions of a job.
func (f *Fleet) LimitGroups() {
	admitted := map[string]bool{}
	for _, g := range f.Groups {
		admitted[g.Name] = true
	}
	for i := range f.Programs {
		p := &f.Programs[i]
		switch {
		case admitted[p.Group], p.SignedOff != 0, p.Takes == Never:
		case len(admitted) < maxGroups:
			admitted[p.Group] = true
		case p.Takes == Workload:
			p.Group = "other workloads"
		default:
			p.Group = "other programs"
		}
	}
}

// expiry returns when an idle group is forgotten, or 0. One that may be a job only outlasts its
// pause, so that the next run of the job gets the newest values.
func (g *Group) expiry() int64 {
	switch {
	case g.IdleSince == 0:
		return 0
	case !g.Declared:
		return max(g.IdleSince, g.PausedUntil)
	}
	return g.IdleSince + int64(IdleTime()/time.Second)
}

// Awaits reports whether jobs and other groups wait for the group to test the newest version. An
// idle group holds only a version that it already lacked while it ran.
func (g *Group) Awaits(newest Version) bool {
	return g.Released.Of(newest.Secret) != 0 && (g.IdleSince == 0 || g.Trying.Of(newest.Secret) == newest.Number)
}

// TriesFirst reports whether a start tries the newest versions in a turn, by rule 3.
func (g *Group) TriesFirst() bool { return g.IdleSince != 0 && g.Undecided == 0 }

// isMember reports whether a program makes its group run. Until it has been healthy, it may be a
// short job, so it begins no group.
func (f *Fleet) isMember(p *Program) bool {
	switch {
	case p.SignedOff != 0, len(p.Has) == 0:
		return false
	case p.Health == Starting && f.Group(p.Group) == nil:
		return false
	case p.Health == Starting && !p.Declared && p.Step == "":
		return false
	}
	return (p.TakesTurns() || p.Takes == Workload) && !f.IsSilent(p)
}

func (f *Fleet) updateGroups() {
	members := map[string][]*Program{}
	for i := range f.Programs {
		if p := &f.Programs[i]; f.isMember(p) {
			members[p.Group] = append(members[p.Group], p)
		}
	}
	for name := range members {
		if f.Group(name) == nil {
			f.Groups = append(f.Groups, Group{Name: name, PausedUntil: f.Now.Unix()})
		}
	}
	slices.SortFunc(f.Groups, func(a, b Group) int { return strings.Compare(a.Name, b.Name) })
	var released Versions
	for i := range f.Groups {
		g := &f.Groups[i]
		for _, v := range f.release(g, members[g.Name]) {
			released = released.With(v)
		}
		f.track(g, members[g.Name])
	}
	f.countUndecided()
	failures := f.Failures()
	for i := range f.Groups {
		g := &f.Groups[i]
		if strings.HasPrefix(g.Name, NamedPrefix) { // a command line can change with each deployment
			g.Failure = failures[g.Name]
		}
		if f.hasExpired(*g) { // only its failure remains
			g.Released, g.Trying, g.Checked = nil, nil, false
		}
	}
	f.Groups = slices.DeleteFunc(f.Groups, func(g Group) bool { return f.hasExpired(g) && g.Failure.Time == 0 })
	if slices.ContainsFunc(released, f.isReleasedByAll) {
		f.Round, f.RoundAt = f.Round+1, f.Now.Unix()
	}
}

func (f *Fleet) hasExpired(g Group) bool { return g.IdleSince != 0 && f.Now.Unix() >= g.expiry() }

func (f *Fleet) isReleasedByAll(v Version) bool {
	return !slices.ContainsFunc(f.Groups, func(g Group) bool {
		released := g.Released.Of(v.Secret)
		return g.IdleSince == 0 && released != 0 && released < v.Number
	})
}

// tally is what the members of a group have of one secret.
type tally struct {
	// oldest is the lowest version of any member, and lowest that of those that rule 2 waits for.
	oldest, lowest uint32
	// passed is the highest version with which a member is healthy.
	passed uint32
}

func lower(a, b uint32) uint32 { return min(cmp.Or(a, b), b) }

func (f *Fleet) tallies(g *Group, members []*Program) map[string]tally {
	all := map[string]tally{}
	for _, p := range members {
		for _, v := range p.Has {
			t, newest := all[v.Secret], Version{v.Secret, f.Secrets.Newest(v.Secret)}
			isStopped, tested := f.Stop(v.Secret) != nil, v.Number
			if p.Outcome.Result == Unread {
				tested = max(tested, p.Outcome.Changes.Of(v.Secret))
			}
			isLate := g.FirstPass != 0 && p.Started > g.FirstPass
			isExcused := p.Health == Down || !isStopped && (isLate || f.hasTried(p, newest))
			t.oldest = lower(t.oldest, v.Number)
			if !isExcused {
				t.lowest = lower(t.lowest, tested)
			}
			if p.isHealthy() && (!IsDisturbed(p.Step) || p.Changes.Of(v.Secret) != tested) {
				t.passed = max(t.passed, tested)
			}
			all[v.Secret] = t
		}
	}
	return all
}

// release applies rule 2, and returns the newest versions that it has just released.
func (f *Fleet) release(g *Group, members []*Program) (advanced Versions) {
	before, tallies := g.Released, f.tallies(g, members)
	secrets := slices.Sorted(maps.Keys(tallies))
	if len(members) == 0 {
		for _, v := range before {
			secrets = append(secrets, v.Secret)
		}
	}
	g.Released = nil
	for _, secret := range secrets {
		t, newest := tallies[secret], Version{secret, f.Secrets.Newest(secret)}
		v := Version{secret, before.Of(secret)}
		if v.Number == 0 || v.Number > newest.Number { // the secret is new to the group, or was deleted and written again
			v.Number = max(t.oldest, min(f.Hold(secret).Stable, newest.Number))
		}
		v.Number = max(v.Number, min(cmp.Or(t.lowest, t.passed), t.passed))
		// No rotation waits for such a group, so its password can be revoked at any time.
		isOvertaken := len(members) == 0 && g.IdleSince != 0 && v != newest && !g.Awaits(newest) && f.Secrets.IsRotated(secret)
		if isOvertaken || v.Number == 0 || v.Number > newest.Number {
			continue
		}
		if f.Secrets.MustReplace(secret, v.Number) {
			v = newest
		}
		g.Released = append(g.Released, v)
		if v == newest && before.Of(secret) != 0 && before.Of(secret) < v.Number {
			advanced = append(advanced, v)
		}
	}
	return advanced
}

// track records what has happened to the versions that a group lacks.
func (f *Fleet) track(g *Group, members []*Program) {
	lacking := f.successors(g.Released)
	if hasTried := len(g.Trying) > 0 || g.Undecided > 0; hasTried && !slices.Equal(g.Trying, lacking) {
		g.FirstPass, g.Undecided, g.PausedUntil = 0, 0, f.Now.Unix()
		g.Trying = slices.DeleteFunc(slices.Clone(lacking), func(v Version) bool { return g.Trying.Of(v.Secret) == 0 })
	}
	if len(members) == 0 {
		if g.IdleSince == 0 {
			g.IdleSince, g.Trying, g.FirstPass = f.Now.Unix(), lacking, 0
		}
		return
	}
	g.IdleSince, g.Workload = 0, members[0].Takes == Workload
	g.Declared = slices.ContainsFunc(members, func(p *Program) bool { return p.Declared })
	g.Checked = slices.ContainsFunc(members, func(p *Program) bool { return p.Checked })
	slowest := slices.MaxFunc(members, func(a, b *Program) int { return cmp.Compare(a.StartupSeconds, b.StartupSeconds) })
	g.StartupSeconds = cmp.Or(slowest.StartupSeconds, g.StartupSeconds)
	rolling := slices.DeleteFunc(slices.Clone(lacking), func(v Version) bool { return f.Stop(v.Secret) != nil })
	if g.FirstPass == 0 && len(rolling) > 0 && f.hasPassedOnce(g, rolling) {
		g.FirstPass, g.Trying = f.Now.Unix(), lacking
	}
}

// hasPassedOnce reports whether a program of a group is healthy with some versions.
func (f *Fleet) hasPassedOnce(g *Group, versions Versions) bool {
	return g.Released.Includes(versions) || slices.ContainsFunc(f.Programs, func(p Program) bool {
		hasThem := p.Has.Includes(versions) || p.Outcome.Result == Unread && p.Outcome.Changes.Includes(versions)
		return hasThem && p.Group == g.Name && p.SignedOff == 0 && p.isHealthy()
	})
}

// countUndecided begins the pauses of rule 9.
func (f *Fleet) countUndecided() {
	for i := range f.Programs {
		p := &f.Programs[i]
		o := f.OutcomeOf(p)
		if o.Result != Undecided || p.Step == Restoring {
			continue
		}
		if g := f.Group(p.Group); g != nil && o.Time >= g.PausedUntil {
			g.Undecided++
			g.PausedUntil, g.Trying = f.Now.Add(Pause(g.Undecided)).Unix()+1, f.successors(g.Released)
		}
	}
}

func (f *Fleet) isPaused(g *Group) bool {
	return g != nil && g.Undecided > 0 && f.Now.Unix() < g.PausedUntil
}

// updateHolds applies rule 5.
func (f *Fleet) updateHolds() {
	holds := map[string]Hold{}
	for _, g := range f.Groups {
		for _, v := range g.Released {
			if !g.Awaits(Version{v.Secret, f.Secrets.Newest(v.Secret)}) {
				continue
			}
			h := holds[v.Secret]
			h.Stable = lower(h.Stable, v.Number)
			if !g.Workload {
				h.Cleared, h.Guarded = lower(h.Cleared, v.Number), true
			}
			holds[v.Secret] = h
		}
	}
	for _, s := range f.Stops {
		h := holds[s.Secret]
		if h.Stable == 0 || h.Stable >= s.Number { // the group that has stopped it is gone
			h.Stable = cmp.Or(f.Hold(s.Secret).Stable, f.previousVersion(s))
		}
		h.Cleared = h.Stable
		holds[s.Secret] = h
	}
	f.Holds = nil
	for _, secret := range slices.Sorted(maps.Keys(holds)) {
		h := holds[secret]
		h.Secret, h.Cleared = secret, cmp.Or(h.Cleared, h.Stable)
		f.Holds = append(f.Holds, h)
	}
}

// previousVersion returns what the program of a stop has kept, or 0.
func (f *Fleet) previousVersion(s Stop) uint32 {
	for _, p := range f.Programs {
		if p.ID == s.Program && p.Has.Of(s.Secret) < s.Number {
			return p.Has.Of(s.Secret)
		}
	}
	return 0
}
