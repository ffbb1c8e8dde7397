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
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/turn"
)

const maxListed = 100

// Progress describes the rollout of an app. It authorizes nothing.
func (s *Store) Progress(v *state.View, now time.Time, app string) (*conclavev1.Rollout, error) {
	return s.progressOf(v, now, app, app)
}

// progressOf takes the app to whose variables VersionState refers.
func (s *Store) progressOf(v *state.View, now time.Time, app, subject string) (*conclavev1.Rollout, error) {
	f, err := s.load(v.Begin(false), now, app)
	if err != nil {
		return nil, err
	}
	f.advance() // the job may not have seen the last report
	return f.progress(f.configOf(subject)), f.err
}

// addReportFacts adds what the leader's job does not need.
func (f *fleet) addReportFacts() {
	config := f.configOf(f.app)
	for i, p := range f.instances {
		u := p.Uses[config]
		f.Programs[i].Unconfirmed = u != nil && u.Stopped == 0 && !u.Confirmed && f.Newest(config) != 0
		f.Programs[i].CutOff = p.State(f.tx.View, f.now) == readers.CutOff
	}
}

func (f *fleet) progress(subject string) *conclavev1.Rollout {
	f.addReportFacts()
	out := &conclavev1.Rollout{Turns: !f.SkipsTurns, Version: f.Newest(f.configOf(f.app))}
	counts, observed := map[string]uint32{}, map[string]int{}
	var rows []turn.Row
	out.State, rows = f.Report()
	for _, row := range rows {
		if !row.IsRemark {
			out.Total++
			counts[row.Status]++
		}
		if row.Status == turn.Updated {
			observed[row.Detail]++
			continue
		}
		listed := &conclavev1.RolloutProgram{Host: row.Host, Status: row.Status, Detail: row.Detail, Reported: timestamppb.New(time.Unix(row.Time, 0))}
		if row.Program >= 0 {
			listed.Instance = f.instances[row.Program].Caller.Instance
		}
		out.Programs = append(out.Programs, listed)
	}
	out.Programs, out.Updated, out.NotResponding = out.Programs[:min(len(out.Programs), maxListed)], counts[turn.Updated], counts[turn.NotResponding]
	if out.State == turn.Stopped && f.Stop(subject) == nil {
		out.VersionState = new(f.StateBesideStops())
	}
	out.Summary, out.Notes = f.summary(out, observed), f.notes(out, rows, counts)
	if risks := f.risks(); risks != "" {
		out.Risks = &risks
	}
	return out
}

func (f *fleet) risks() string {
	const most = 10
	var all []string
	for _, p := range f.instances {
		if risk := p.Program.GetRisk(); risk != "" && !p.HasStopped() {
			all = append(all, hostOf(p)+": "+risk+".")
		}
	}
	slices.Sort(all)
	return strings.Join(all[:min(len(all), most)], " ")
}

func (f *fleet) isStoppedByAnotherSecret() bool {
	return len(f.Stops) > 0 && f.Stop(f.configOf(f.app)) == nil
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
		return fmt.Sprintf("No program of the service is running, so nothing has verified %s.", values)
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

// remedies are by turn.Program.Needs.
var remedies = map[string]string{
	turn.NeedsGroup:      "Restart each long-running program that has no group with --group NAME, and give each job --on-change ignore.",
	turn.NeedsAction:     "Give each such agent an on_change action, or set program_rereads = true. In a pod, use the annotation signal or program-rereads.",
	turn.NeedsController: "Replace the injected pods with 'kubectl rollout restart', or let the sync controller deliver their variables.",
}

func (f *fleet) notes(r *conclavev1.Rollout, rows []turn.Row, counts map[string]uint32) (notes []string) {
	note := func(applies bool, format string, args ...any) {
		if applies {
			notes = append(notes, fmt.Sprintf(format, args...))
		}
	}
	scope := advice.ForApp(f.app)
	isOtherSecret := f.isStoppedByAnotherSecret()
	isDown := func(row turn.Row) bool {
		cannotDeliver := row.Program >= 0 && f.Programs[row.Program].Problem != ""
		return (row.Status == turn.Failed || row.Status == turn.Unhealthy) && !cannotDeliver
	}
	hasFailed := r.State == turn.Stopped || r.State != turn.Complete && slices.ContainsFunc(rows, isDown)
	rollback := scope.Command("env rollback")
	if stable := f.Hold(f.configOf(f.app)).Stable; stable != 0 && stable < r.Version {
		rollback += fmt.Sprint(" --version ", stable)
	}
	note(isOtherSecret, "The failed change is that of another secret, such as a shared set or the target of a reference. Correct it, or undo it: a rotation with '%s', a set's change with '%s', and another with 'conclave kv rollback'.",
		scope.Command("env rotate NAME --cancel"), advice.For("SET", path.Base(f.app), "").Command("env rollback"))
	note(hasFailed && !isOtherSecret, "Store another value, or undo the change with '%s'.", rollback)
	retry := scope.Command("env rollout --retry")
	if i := slices.IndexFunc(f.Stops, func(s turn.Stop) bool { return s.IsForeign() }); i >= 0 {
		retry = advice.ForApp(strings.TrimPrefix(f.Stops[i].Group, turn.ForeignPrefix)).Command("env rollout --retry")
	}
	note(r.State == turn.Stopped, "If the value was not the cause, run '%s'.", retry)
	note(hasFailed && r.State != turn.Stopped, "If the value was not the cause, repair the programs that are down, or continue without them with '%s'.", retry)
	note(f.RetryAt != 0, "The rotation is tried again automatically at %s.", span.Date(time.Unix(f.RetryAt, 0)))
	note(r.NotResponding > 0, "Not verified: programs that are not responding (%d). They may have been killed, or cannot reach the cluster.", r.NotResponding)
	note(r.NotResponding > 0 && r.State == turn.Incomplete && !hasFailed, "If they no longer run, continue without them with '%s'.", retry)
	note(counts[turn.Keeps] > 0, "Not verified: programs that take no changes (%d).", counts[turn.Keeps])
	for _, need := range slices.Sorted(maps.Keys(remedies)) {
		note(slices.ContainsFunc(rows, func(r turn.Row) bool { return r.Status == turn.Keeps && f.Programs[r.Program].Needs == need }), "%s", remedies[need])
	}
	outside, err := f.Readers.ProgramsOutside(f.tx.View, f.configOf(f.app), f.app)
	f.err = cmp.Or(f.err, err)
	note(len(outside) > 0, "Not verified: programs that use the variables without an identity of the app (%d). They take no turns.", len(outside))
	return notes
}
