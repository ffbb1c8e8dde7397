package agent

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// take handles a report. If something is wrong with it, the program keeps what it has from that
// path, and still gets the changes of other paths.
func (a *agent) take(r report) {
	if r.err != nil {
		a.Log("%v; %s keeps its current values", a.failure(r), a.Program)
		return
	}
	if a.frozen() {
		if r.content.all != a.contents[r.path].all {
			a.Log("%s changed; %s keeps its current values (--on-change ignore)", r.path, a.Program)
		}
		return
	}
	if err := a.adopt(r); errors.Is(err, errUnread) {
		return
	} else if err != nil {
		a.Log("%v; %s keeps its current values from %s", err, a.Program, r.path)
		return
	}
	pause := rand.N(a.Jitter + 1)
	if !r.deadline.IsZero() {
		pause = min(pause, max(time.Until(r.deadline)/2, 0))
	}
	switch at := time.Now().Add(pause); {
	case a.ending:
	case a.restarting: // with what is wanted then
	case maps.Equal(a.wanted, a.current):
		a.due = nil
		if !a.IgnoreChanges {
			a.using(a.versions)
		}
	case a.IgnoreChanges:
		a.handOver()
	case a.due == nil, !r.deadline.IsZero() && at.Before(a.dueAt):
		a.Log("%s changed: %s in %v", r.path, a.action(), pause.Round(time.Second))
		a.due, a.dueAt = time.After(pause), at
	}
}

// frozen reports whether new values cannot reach the program once it runs.
func (a *agent) frozen() bool { return a.IgnoreChanges && a.Files == "" }

// adopt makes a report part of the wanted values, together with the earlier reports that it makes
// usable. It returns why the report is unusable.
func (a *agent) adopt(r report) error {
	if skipped := a.unusable[r.path].lease; skipped != nil {
		a.former = append(a.former, skipped)
	}
	_, known := a.contents[r.path] // a new target is not
	a.unusable[r.path] = r
	if a.try(slices.Collect(maps.Values(a.unusable))...) == nil { // such as a field that moved to another path
		return nil
	}
	err := a.try(r)
	if err != nil && r.content.account { // a new field must not cost the program its account
		r.content = r.content.limitedTo(a.contents[r.path])
		if a.try(r) == nil {
			a.Log("%v; %s does not get the new fields of %s", err, a.Program, r.path)
			err = nil
		}
	}
	if err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(a.unusable)) {
		// Any other error was logged when it was reported.
		if err := a.try(a.unusable[path]); err != nil && !known && !errors.Is(err, errUnread) {
			a.Log("%v; %s keeps its current values from %s", err, a.Program, path)
		}
	}
	return nil
}

// try adopts all of the reports or none.
func (a *agent) try(reports ...report) error {
	contents := maps.Clone(a.contents)
	for _, r := range reports {
		contents[r.path] = r.content
	}
	if err := a.want(contents); err != nil {
		return err
	}
	for _, r := range reports {
		a.keep(r)
		delete(a.unusable, r.path)
	}
	return nil
}

// keep remembers what a path holds, and the lease on what it held before.
func (a *agent) keep(r report) {
	a.former = slices.DeleteFunc(a.former, func(l *client.Lease) bool { return time.Now().After(l.Expires()) })
	if old := a.leases[r.path]; old != nil {
		a.former = append(a.former, old)
	}
	a.contents[r.path], a.leases[r.path] = r.content, r.lease
}

func (a *agent) action() string {
	if a.Signal != nil {
		return fmt.Sprintf("sending the signal %q to %s", a.Signal, a.Program)
	}
	return "restarting " + a.Program
}

// handOver gives the program what is wanted.
func (a *agent) handOver() {
	if a.process.Exited() { // a job that has finished must not run again
		return
	}
	if a.Signal == nil && !a.IgnoreChanges {
		a.restarting, a.late = true, time.After(a.Grace)
		a.process.Terminate()
		return
	}
	if err := a.folder.write(a.wanted); err != nil {
		a.Log("%v; %s keeps its current values", err, a.Program)
		return
	}
	a.current = a.wanted
	for _, l := range a.former { // the program may need a moment, so they expire instead of being revoked
		l.Close()
	}
	if !a.IgnoreChanges { // otherwise nothing says that the program reads the new files
		a.process.Signal(a.Signal)
		a.using(a.versions)
	}
}
