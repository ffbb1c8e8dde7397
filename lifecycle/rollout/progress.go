package rollout

import (
	"cmp"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// The statuses of a program, besides the steps and results in internal/turn.
const (
	updated       = "updated"
	held          = "held"
	notResponding = "not-responding"
	keeps         = "keeps"
)

// statusOrder puts first what a person must act on.
var statusOrder = []string{turn.Restoring, turn.Failed, turn.Unhealthy, turn.Unread, turn.Updating, turn.Waiting, held, notResponding, keeps}

const maxListed = 100

// Progress describes the rollout of an app. It authorizes nothing.
func (s *Store) Progress(v *state.View, now time.Time, app string) (*conclavev1.Rollout, error) {
	f, err := s.load(v.Begin(false), now, app)
	if err != nil {
		return nil, err
	}
	f.updateStops() // the job may not have seen the last report
	return f.progress(), f.err
}

// config returns the path of the record with the app's variables, or "".
func (f *fleet) config() string {
	place, _ := variables.ConfigOf(f.tx.View, f.app)
	if m, rest := f.Mounts.Of(f.tx.View, place.Mount); m != nil && rest == "" {
		return m.Prefix + place.Path
	}
	return ""
}

func (f *fleet) progress() *conclavev1.Rollout {
	out := &conclavev1.Rollout{Turns: f.turns, Version: f.newest(f.config())}
	counts, observed := map[string]uint32{}, map[string]int{}
	restarted := f.restartedAfterCrash()
	for _, p := range f.programs {
		status, detail := f.statusOf(p)
		if status == "" || restarted[p.Key] {
			continue
		}
		out.Total++
		counts[status]++
		if status == updated {
			observed[detail]++
			continue
		}
		out.Programs = append(out.Programs, &conclavev1.RolloutProgram{
			Host: hostOf(p), Instance: p.Caller.Instance, Status: status, Detail: detail, Reported: timestamppb.New(time.Unix(p.Caller.Last, 0)),
		})
	}
	out.Programs = append(out.Programs, f.vanishedFailures(out.Programs)...)
	slices.SortStableFunc(out.Programs, func(a, b *conclavev1.RolloutProgram) int {
		return cmp.Or(slices.Index(statusOrder, a.Status)-slices.Index(statusOrder, b.Status), strings.Compare(a.Host, b.Host))
	})
	out.Programs, out.Updated, out.NotResponding = out.Programs[:min(len(out.Programs), maxListed)], counts[updated], counts[notResponding]
	switch {
	case len(f.record.Stops) > 0:
		out.State = turn.Stopped
	case counts[turn.Waiting]+counts[turn.Updating]+counts[turn.Restoring] > 0:
		out.State = turn.Running
	case counts[turn.Failed]+counts[turn.Unhealthy]+counts[turn.Unread] > 0:
		out.State = turn.Incomplete
	default:
		out.State = turn.Complete
	}
	out.Summary, out.Notes = f.summary(out, observed), f.notes(out, counts)
	if risks := f.risks(); risks != "" {
		out.Risks = &risks
	}
	return out
}

func (f *fleet) risks() string {
	const most = 10
	var all []string
	for _, p := range f.programs {
		if risk := p.Program.GetRisk(); risk != "" && !p.HasStopped() {
			all = append(all, hostOf(p)+": "+risk+".")
		}
	}
	slices.Sort(all)
	return strings.Join(all[:min(len(all), most)], " ")
}

// statusOf returns no status for a program that has stopped without a failure.
func (f *fleet) statusOf(p readers.Program) (status, detail string) {
	o, step := f.outcomeOf(p), p.Program.GetState()
	lacking := slices.Collect(f.lacks(p))
	switch {
	case hasCrashed(p):
		return f.statusOfCrashed(p)
	case p.HasStopped():
		return "", ""
	case p.State(f.tx.View, f.now) == readers.CutOff:
		return notResponding, "has lost its token, and may still run"
	case o.GetResult() == turn.Failed && step == turn.Restoring && !f.isSilent(p):
		return turn.Restoring, o.Detail + ", and is getting its previous values back"
	case o.GetResult() == turn.Failed && step != turn.Updating:
		return turn.Failed, cmp.Or(o.Detail, "failed")
	case len(p.Uses) == 0 && step == "":
		return "", ""
	case f.hasMissedChange(p):
		return notResponding, "is not responding"
	case turn.IsDisturbed(step):
		return turn.Updating, "is updating"
	case o.GetResult() == turn.Unhealthy, o.GetResult() == turn.Unread:
		return o.Result, o.Detail
	case len(lacking) == 0 && step == "":
		return f.statusOfCurrent(p, o)
	case p.Program.GetTakes() == turn.Never:
		return keeps, "keeps its values until it is restarted"
	case slices.ContainsFunc(lacking, f.isStopped):
		return held, "keeps its previous values"
	case step == turn.Waiting:
		return turn.Waiting, "waits for its turn"
	}
	return turn.Waiting, "has not taken the change yet"
}

// statusOfCurrent describes a program that has confirmed no outdated version.
func (f *fleet) statusOfCurrent(p readers.Program, o *conclavev1.ProgramOutcome) (status, detail string) {
	for secret, u := range p.Uses {
		hasRead := u.Stopped == 0 && !u.Confirmed && f.newest(secret) != 0
		if hasRead && secret == f.config() {
			return keeps, "has not confirmed a version"
		}
	}
	if o != nil && len(o.Changes) > 0 {
		return updated, o.Detail
	}
	return updated, "health not verified"
}

// vanishedFailures describes the stops whose programs no longer report their failure.
func (f *fleet) vanishedFailures(listed []*conclavev1.RolloutProgram) (all []*conclavev1.RolloutProgram) {
	for _, stop := range f.record.Stops {
		reportsIt := func(p *conclavev1.RolloutProgram) bool {
			return p.Host == stop.Host && (p.Status == turn.Failed || p.Status == turn.Restoring)
		}
		if !slices.ContainsFunc(listed, reportsIt) {
			all = append(all, &conclavev1.RolloutProgram{Host: stop.Host, Status: turn.Failed, Detail: cmp.Or(stop.Detail, "failed"), Reported: timestamppb.New(time.Unix(stop.Time, 0))})
		}
	}
	return all
}

func (f *fleet) isStoppedByAnotherSecret() bool {
	return len(f.record.Stops) > 0 && !f.isStopped(f.config())
}

func (f *fleet) summary(r *conclavev1.Rollout, observed map[string]int) string {
	values := "the newest values"
	if r.Version != 0 && !f.isStoppedByAnotherSecret() {
		values = fmt.Sprint("version ", r.Version)
	}
	programs := fmt.Sprintf("%d of %d programs", r.Updated, r.Total)
	switch {
	case r.State == turn.Stopped:
		return fmt.Sprintf("The rollout stopped: %s have passed with %s.", programs, values)
	case r.Total == 0:
		return fmt.Sprintf("No program of the app is running, so nothing has verified %s.", values)
	case r.Updated == 0:
		return fmt.Sprintf("%s run with %s.", programs, values)
	}
	details := slices.Sorted(maps.Keys(observed))
	for i, detail := range details {
		details[i] = cmp.Or(detail, "restarted")
		if len(observed) > 1 {
			details[i] = fmt.Sprintf("%d: %s", observed[detail], details[i])
		}
	}
	return fmt.Sprintf("%s run with %s (%s).", programs, values, strings.Join(details[:min(len(details), 5)], " / "))
}

func (f *fleet) notes(r *conclavev1.Rollout, counts map[string]uint32) (notes []string) {
	note := func(applies bool, format string, args ...any) {
		if applies {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	scope := advice.ForApp(f.app)
	isOtherSecret := f.isStoppedByAnotherSecret()
	hasFailed, rollback := r.State == turn.Stopped || counts[turn.Failed]+counts[turn.Unhealthy] > 0, scope.Command("env rollback")
	if stable := f.record.Secrets[f.config()].GetStable(); stable != 0 && stable < r.Version {
		rollback += fmt.Sprint(" --version ", stable)
	}
	note(isOtherSecret, "The failed change is that of another secret, such as a shared set or the target of a reference. Correct it, or undo it: a rotation with '%s', a set's change with '%s', and another with 'conclave kv rollback'.",
		scope.Command("env rotate NAME --cancel"), advice.For("SET", path.Base(f.app), "").Command("env rollback"))
	note(hasFailed && !isOtherSecret, "Store another value, or undo the change with '%s'.", rollback)
	note(hasFailed && f.turns, "If the value was not the cause, run '%s'.", scope.Command("env rollout --retry"))
	note(r.NotResponding > 0, "Not verified: programs that are not responding (%d). They may have been killed, or cannot reach the cluster.", r.NotResponding)
	note(counts[keeps] > 0, "Not verified: programs that take no changes (%d).", counts[keeps])
	outside, err := f.Readers.ProgramsOutside(f.tx.View, f.config(), f.app)
	f.err = cmp.Or(f.err, err)
	note(len(outside) > 0, "Not verified: programs that use the variables without an identity of the app (%d). They take no turns.", len(outside))
	return notes
}
