//go:build linux

package adopt

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/internal/opens"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// fileSet is the content of the adopted files, by their outputs.
type fileSet map[string][]byte

func (s fileSet) equal(other fileSet) bool { return maps.EqualFunc(s, other, bytes.Equal) }

// applied is what conclave-apply@ remembers until a reboot. It has values, and stays in memory.
type applied struct {
	// Current is what the programs were given, and Rejected is what was rolled back.
	Current, Rejected fileSet
	// Failure says why Rejected was rolled back, or else why the programs fail with Current.
	Failure string
	// Reloads counts the failures of --reload with Current.
	Reloads int
	// Restarting says that the programs may have other files than Current.
	Restarting bool
	// Trial is the last restart of a rehearsal.
	Trial trial
	// Unreported says that the cluster does not know the outcome of the last restart.
	Unreported bool
	// Result is the error of the last run.
	Result string
}

// maxReloads bounds the retries of --reload, which can restart a program before it fails.
const maxReloads = 5

func (h *Host) appliedFile() string { return h.runtime() + "/applied.json" }

// requestFile makes conclave-apply@ restart the programs even if no file differs.
func (h *Host) requestFile() string { return h.runtime() + "/restart" }

func (h *Host) applied() *applied {
	a := new(applied)
	text, _ := os.ReadFile(h.appliedFile())
	_ = json.Unmarshal(text, a) // there is none after a reboot
	return a
}

func (h *Host) saveApplied(a *applied) error {
	text, _ := json.Marshal(a)
	return cmp.Or(h.makeRuntime(), h.update(h.appliedFile(), text))
}

// readFiles returns one generation of an agent's files.
func (h *Host) readFiles(directory string) fileSet {
	s := fileSet{}
	root, err := os.OpenRoot(directory + "/..data")
	if err != nil {
		return s
	}
	defer root.Close()
	for _, f := range h.journal.Files {
		if data, err := root.ReadFile(f.output()); err == nil {
			s[f.output()] = data
		}
	}
	return s
}

// heldBack reports whether the agent's content of a file was rolled back, or still waits.
func (h *Host) heldBack(f *file) bool {
	a, next := h.applied(), h.readFiles(h.rendered())[f.output()]
	given, had := a.Current[f.output()]
	return h.journal.ReadOnly && a.Result != "" && had && next != nil && !bytes.Equal(given, next)
}

// runApply returns the result of conclave-apply@ for the agent's present files.
func (h *Host) runApply(ctx context.Context, restart bool) error {
	if restart {
		h.changed = true
		if err := cmp.Or(h.makeRuntime(), private.Replace(h.requestFile(), nil)); err != nil {
			return err
		}
	}
	_ = control(ctx, "start "+h.applyUnit()) // this can join a run that began with earlier files
	if err := control(ctx, "start "+h.applyUnit()); err != nil {
		return fmt.Errorf("%s (see `journalctl -u %s`)", cmp.Or(h.applied().Result, err.Error()), h.applyUnit())
	}
	return nil
}

var (
	errUnfinished = errors.New("an adoption or edit is unfinished; repeat `conclave adopt`")
	errSuperseded = errors.New("the programs failed with an earlier value, and the agent has not delivered the current one; see its log")
)

// ApplyFiles is conclave-apply@. It succeeds only if the programs run with the agent's files, so
// that the agent confirms nothing else.
func (h *Host) ApplyFiles(ctx context.Context) error {
	t := &turn{host: h}
	defer t.close()
	defer func() {
		if h.restartedAt.IsZero() || !h.journal.restartsPrograms() {
			return
		}
		if err := h.recordWrittenCopies(ctx, t, h.restartedAt); err != nil {
			h.Log("warning: not all files that the restart has written were searched for copies: %v", err)
		}
	}()
	for began := time.Now(); ; {
		h.journal = journal{}
		if err := cmp.Or(h.Load(), h.requireAdopted()); err != nil {
			return err
		}
		a := h.applied()
		err := h.applyOnce(ctx, a, t)
		failed := a.Rejected
		if failed == nil && t.granted && a.Failure != "" {
			failed = a.Current
		}
		if (t.granted || a.Unreported) && h.isSuperseded(ctx, t, failed) {
			err = errSuperseded
		} else {
			err = cmp.Or(err, h.rehearse(ctx, a, t, err), t.end(ctx, a))
		}
		if err == nil && a.Failure != "" { // the rehearsal has broken the programs
			err = errors.New(a.Failure)
		}
		if a.Result = ""; err != nil {
			a.Result = err.Error()
		}
		if err := h.saveApplied(a); err != nil {
			return err
		}
		awaitsAgent := errors.Is(err, errUnfinished) || errors.Is(err, errSuperseded)
		waits := errors.Is(err, errBusy) && time.Since(began) < maxQueueTime || awaitsAgent && time.Since(began) < h.Wait
		if !waits || !sleep.For(ctx, time.Second) {
			return err
		}
	}
}

// isSuperseded reports whether the cluster has other values than the failed files. Their failure
// must not be reported then, because the cluster attributes a result to the current versions.
func (h *Host) isSuperseded(ctx context.Context, t *turn, failed fileSet) bool {
	if failed == nil {
		return false
	}
	secrets, err := t.readSecrets(ctx)
	return err == nil && slices.ContainsFunc(h.journal.Files, func(f *file) bool {
		current, _, err := f.render(secrets)
		tried, wasTried := failed[f.output()]
		return err == nil && f.Delivered && wasTried && !bytes.Equal(current, tried)
	})
}

// pendingFiles returns what the programs are to get. It adds new files, which no program reads
// yet, to a.Current. Late says that a file has been missing since boot.
func (h *Host) pendingFiles(a *applied) (next fileSet, late bool, unfinished error) {
	next, current := h.readFiles(h.rendered()), map[string][]byte{}
	for _, f := range h.journal.Files {
		name := f.output()
		old, had := a.Current[name]
		_, has := next[name]
		if had {
			current[name] = old
		}
		switch {
		case had && !f.Delivered && h.journal.ReadOnly: // the agent may still have an earlier template
			next[name], unfinished = old, errUnfinished
		case had && !has: // the agent cannot render it, and does not confirm its secrets
			next[name] = old
		case has && !f.Checked:
			current[name] = next[name]
		case has && !had:
			late = true
		}
	}
	a.Current = current
	return next, late, unfinished
}

func (h *Host) applyOnce(ctx context.Context, a *applied, t *turn) error {
	j := &h.journal
	next, late, unfinished := h.pendingFiles(a)
	if err := h.publish(a.Current); err != nil || unfinished != nil && !late {
		return cmp.Or(err, unfinished)
	}
	requested, same := exists(h.requestFile()), next.equal(a.Current)
	if same && !requested && !a.Restarting && (a.Reloads == 0 || a.Reloads >= maxReloads) {
		if a.Failure != "" && (a.Reloads > 0 || j.healthy(ctx, j.wanted(ctx), 0, nil) != nil) {
			return errors.New(a.Failure)
		}
		*a = applied{Current: next, Unreported: a.Unreported || a.Failure != "", Trial: a.Trial}
		return nil
	}
	rejected := !requested && a.Rejected != nil && next.equal(a.Rejected)
	if j.ReadOnly && !late && !t.granted { // also for rejected files, because the old value can have died
		if err := t.take(ctx); err == nil {
			return h.applyOnce(ctx, a, t) // the turn covers the files as they are now
		} else if !rejected && !(same && errors.Is(err, errWithheld)) {
			return err
		}
	}
	if rejected && !t.urgent {
		return errors.New(a.Failure)
	}
	err := h.restartWith(ctx, a, next, late, t.granted && !t.urgent && !same && !late)
	a.Unreported = true
	return cmp.Or(err, unfinished)
}

// restartWith publishes files, restarts the programs, and checks them.
func (h *Host) restartWith(ctx context.Context, a *applied, next fileSet, late, reversible bool) error {
	j := &h.journal
	units, adopting := j.wanted(ctx), exists(h.requestFile()) && len(h.unchecked()) > 0
	if adopting {
		units = j.Running
	}
	// Programs that are stopped or already fail say nothing about the new files, and may need them.
	reversible = reversible && a.Reloads == 0 && (len(units) > 0 || len(j.Units) == 0) && (a.Restarting || j.healthy(ctx, units, settleTime, nil) == nil)
	if !next.equal(a.Current) || exists(h.requestFile()) {
		a.Reloads = 0
	}
	a.Restarting = true
	w := opens.WatchDirectories(h.backing())
	defer w.Close()
	if err := cmp.Or(h.saveApplied(a), os.RemoveAll(h.requestFile()), h.publish(next)); err != nil {
		return err
	}
	if late {
		arrived, missed := uptime(), map[string]bool{}
		h.revive(ctx, arrived, missed)
		for _, unit := range units {
			_ = control(ctx, "reset-failed "+unit)
			startDependents(ctx, unit, map[string]bool{})
		}
		units = union(units, j.wanted(ctx))
		defer h.revive(ctx, arrived, missed) // a service counts as active before it reads its files
	}
	var changed []*file
	for _, f := range j.Files {
		if old, had := a.Current[f.output()]; had && !bytes.Equal(old, next[f.output()]) {
			changed = append(changed, f)
		}
	}
	// A rotation of several passwords makes the check fail until the last one has arrived.
	obsolete := func() bool {
		newest, _, _ := h.pendingFiles(&applied{Current: next})
		return !reversible && !newest.equal(next)
	}
	attempt := func(before, after fileSet) error {
		_, err := h.restartPrograms(ctx, restart{units: units, all: adopting, watcher: w, changed: changed, before: before, after: after, obsolete: obsolete})
		return err
	}
	switch err := attempt(a.Current, next); {
	case ctx.Err() != nil:
		return ctx.Err()
	case err == nil:
		*a = applied{Current: next}
		h.Log("restarted and checked the programs")
		if err := h.unwrapKey(ctx); err != nil { // a denial has deleted it, and access is back
			h.Log("cannot create the key of the cache: %v", err)
		}
		return nil
	case obsolete():
		*a = applied{Current: next, Restarting: true}
		newest, _, _ := h.pendingFiles(a)
		return h.restartWith(ctx, a, newest, late, false)
	case reversible:
		if err := h.publish(a.Current); err != nil {
			return err
		}
		*a = applied{Current: a.Current, Rejected: next, Failure: err.Error() + ", and the previous files are back"}
		if err := attempt(next, a.Current); err != nil {
			a.Failure += "; with those, " + err.Error()
		}
	case errors.Is(err, errReload):
		*a = applied{Current: next, Failure: err.Error(), Reloads: a.Reloads + 1}
	default:
		*a = applied{Current: next, Failure: err.Error()}
	}
	return errors.New(a.Failure)
}

// restart is one attempt to give the programs their published files.
type restart struct {
	units []string
	// all restarts the units although there is a --reload.
	all     bool
	watcher *opens.Directories
	changed []*file
	// before and after are nil if the files stay as they are.
	before, after fileSet
	// obsolete can be nil.
	obsolete func() bool
}

// restartPrograms returns the changed files that the programs opened during adoption, but skip now.
// It restarts the units that a reload does not reach.
func (h *Host) restartPrograms(ctx context.Context, r restart) (skipped []*file, err error) {
	j := &h.journal
	h.restartedAt = cmp.Or(h.restartedAt, time.Now())
	if len(r.units) == 0 && len(j.Units) > 0 { // stopped units open nothing
		r.changed = nil
	}
	if err := j.tell(ctx, r.units, r.all); err != nil {
		return nil, err
	}
	if j.Reload != "" && !r.all && len(r.units) > 0 {
		stale, why := h.unreachedUnits(ctx, r)
		if len(stale) > 0 {
			h.Log("restarting %s, because %s", strings.Join(stale, ", "), why)
		}
		if err := restartUnits(ctx, stale); err != nil {
			return nil, err
		}
	}
	if err := j.healthy(ctx, r.units, checkTime, r.obsolete); err != nil {
		return nil, err
	}
	return h.skippedFiles(ctx, r.watcher, r.changed), nil
}

// unreachedUnits returns those that a reload may have left with their old values. An open proves
// little here, because a reload often tests the configuration in a process of its own.
func (h *Host) unreachedUnits(ctx context.Context, r restart) (units []string, why string) {
	j := &h.journal
	if j.Rehearse && j.Check == "" {
		return r.units, "only --check could show that --reload is enough"
	}
	if j.Rehearse && j.healthy(ctx, r.units, reloadCheckTime, r.obsolete) != nil {
		return r.units, "the check fails after --reload"
	}
	if skipped := h.skippedFiles(ctx, r.watcher, r.changed); len(skipped) > 0 {
		return r.units, "--reload did not open " + pathsOf(skipped)
	}
	return h.unitsWithDroppedText(r.units, r.before, r.after), "--reload cannot change an environment"
}

// applyChanges waits until the programs have the delivered files. If they fail with a changed text,
// the earlier text returns, or the next boot would deliver the changed one.
func (h *Host) applyChanges(ctx context.Context, earlier journal, retry bool) error {
	if !h.changed && h.applied().Result == "" {
		return nil
	}
	hasNewUnit := len(union(earlier.Units, h.journal.Units)) > len(earlier.Units) // which can run with an old value
	err := h.runApply(ctx, hasNewUnit || retry && h.applied().Failure != "")
	if err == nil {
		return nil
	}
	reverted, given := false, h.applied().Current
	for _, f := range h.journal.Files {
		old := earlier.file(f.Path)
		if old != nil && !bytes.Equal(old.template(), f.template()) && !bytes.Equal(given[f.output()], h.readFiles(h.rendered())[f.output()]) {
			f.Parts, f.Holds, f.Template, f.Delivered, reverted = old.Parts, old.Holds, old.Template, false, true
		}
	}
	if !reverted {
		return nil // the report has the result
	}
	return errors.Join(fmt.Errorf("the new text was discarded: %w", err), h.register(ctx), h.deliver(ctx), h.runApply(ctx, false))
}
