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

	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/opens"
)

// A server's side of a rehearsal. The agent renders the requests into a file, so that a new one
// starts conclave-apply@ like any other change. The response is part of the server's record.

// requestsOutput cannot be the output of a file, which begins with hexadecimal digits.
const requestsOutput = "rehearsals"

// rehearsals are the last responses, by the path of their secret.
type rehearsals map[string]exposure.Rehearsal

func (h *Host) rehearsalsFile() string { return h.own("var/lib/conclave-adopt") + ".rehearsals" }

func (h *Host) rehearsals() rehearsals {
	all := rehearsals{}
	text, _ := os.ReadFile(h.rehearsalsFile())
	_ = json.Unmarshal(text, &all) // there may be none
	return all
}

func (h *Host) saveRehearsals(all rehearsals) error {
	text, _ := json.Marshal(all)
	return h.update(h.rehearsalsFile(), text)
}

// takesRehearsals is false until an adoption has recorded its paths.
func (j *journal) takesRehearsals() bool { return j.ReadOnly && len(j.Paths) > 0 }

// requestsTemplate gives a line for each secret. Any writer of the metadata chooses its text.
func (h *Host) requestsTemplate() []byte {
	var b bytes.Buffer
	for _, at := range secretsOf(h.journal.Files...) {
		fmt.Fprintf(&b, "{{ with secret %q }}{{ with .Data.metadata.custom_metadata.%s }}{{ printf \"%%q %%q\" %[1]q . }}{{ end }}{{ end }}\n", at.dataPath(), exposure.RehearsalID)
	}
	return b.Bytes()
}

// openRequests returns the IDs of the requests without a response.
func (h *Host) openRequests() map[location]string {
	text, _ := os.ReadFile(h.rendered() + "/..data/" + requestsOutput)
	ids := map[string]string{}
	for line := range strings.Lines(string(text)) {
		var path, id string
		if _, err := fmt.Sscanf(line, "%q %q", &path, &id); err == nil {
			ids[path] = id
		}
	}
	open, done := map[location]string{}, h.rehearsals()
	for _, at := range secretsOf(h.journal.Files...) {
		if id := ids[at.dataPath()]; id != "" && id != done[at.String()].ID {
			open[at] = id
		}
	}
	return open
}

// dismissRequests keeps a request from before the adoption from causing a restart later.
func (h *Host) dismissRequests() error {
	all, count := h.rehearsals(), len(h.rehearsals())
	for at, id := range h.openRequests() {
		if _, hasResponded := all[at.String()]; !hasResponded && slices.Contains(secretsOf(h.unchecked()...), at) {
			all[at.String()] = exposure.Rehearsal{ID: id}
		}
	}
	if len(all) == count {
		return nil
	}
	return h.saveRehearsals(all)
}

// trial is the result of a restart with the present values.
type trial struct {
	// ID is that of the request. One command uses it for several secrets, which can arrive
	// separately.
	ID string
	// Began is zero if nothing was restarted.
	Began   time.Time
	Failure string
	// HasBroken says that the programs worked before the restart, but not after it.
	HasBroken bool
	// Unopened are the paths of the files that the restart has skipped.
	Unopened []string
}

// rehearse responds to the open requests. Failure is the result of delivering the present files.
func (h *Host) rehearse(ctx context.Context, a *applied, t *turn, failure error) (err error) {
	requests := h.openRequests()
	if len(requests) == 0 || len(h.unchecked()) > 0 || errors.Is(failure, errBusy) {
		return nil
	}
	if _, err := t.app(); err != nil {
		return err
	}
	h.Cluster, h.AsServer = t.cluster, true
	result := trial{}
	if failure != nil {
		result.Failure = failure.Error()
	} else if h.journal.Rehearse && h.journal.restartsPrograms() {
		if result, err = h.tryRestart(ctx, a, t, requests); err != nil {
			return err
		}
	} else {
		result.Failure = h.journal.presentFailure(ctx)
	}
	secrets, err := h.readAll(ctx, slices.Collect(maps.Keys(requests)))
	if err != nil {
		return err
	}
	copies, err := h.findCopies(ctx, valuesOf(maps.Values(secrets)), time.Unix(0, 0))
	if ctx.Err() != nil {
		return ctx.Err()
	} else if err != nil {
		result.Failure = err.Error()
	}
	before, all, untouched := h.rehearsals(), h.rehearsals(), h.untouchedProcesses(ctx, result)
	for at, id := range requests {
		all[at.String()] = exposure.Rehearsal{ID: id, HasBroken: result.HasBroken, Blocker: h.rehearsalBlocker(secrets[at], result, copies[secrets[at].value], untouched)}
		h.Log("rehearsed the rotation of %s: %s", at.name(), cmp.Or(all[at.String()].Blocker, "nothing keeps the old value"))
	}
	if err := cmp.Or(h.saveRehearsals(all), h.writeRecord(ctx)); err != nil {
		return errors.Join(fmt.Errorf("cannot report the rehearsal: %w", err), h.saveRehearsals(before))
	}
	return nil
}

// tryRestart restarts the programs in the server's turn, which lasts until the response is sent.
// The next server therefore knows of a failure, and leaves its programs alone.
func (h *Host) tryRestart(ctx context.Context, a *applied, t *turn, requests map[location]string) (trial, error) {
	ids := union(slices.Collect(maps.Values(requests)))
	if len(ids) == 1 && ids[0] == a.Trial.ID {
		return a.Trial, nil
	}
	if !t.granted {
		if err := t.take(ctx); errors.Is(err, errWithheld) {
			return trial{Failure: err.Error()}, nil
		} else if err != nil {
			return trial{}, err
		}
	}
	secrets, err := h.readAll(ctx, slices.Collect(maps.Keys(requests)))
	if err != nil {
		return trial{}, err
	}
	for at, s := range secrets {
		hasBroken := func(x server) bool {
			return x.Rehearsal != nil && x.Rehearsal.ID == requests[at] && x.Rehearsal.HasBroken
		}
		if slices.ContainsFunc(s.servers(), hasBroken) {
			return trial{Failure: "nothing was restarted, because that has failed on another server"}, nil
		}
	}
	j := &h.journal
	if failure := j.presentFailure(ctx); failure != "" {
		return trial{Failure: failure}, nil
	}
	w := opens.WatchDirectories(h.backing())
	defer w.Close()
	a.Trial = trial{ID: ids[0], Began: time.Now()}
	skipped, err := h.restartPrograms(ctx, restart{units: j.wanted(ctx), watcher: w, changed: j.Files})
	if err != nil {
		a.Trial.HasBroken = true
		a.Failure, a.Trial.Failure = err.Error(), "the restart with the present values failed: "+err.Error()
	}
	for _, f := range skipped {
		a.Trial.Unopened = append(a.Trial.Unopened, f.Path)
	}
	return a.Trial, ctx.Err()
}

// presentFailure is empty if the programs pass their checks without a restart.
func (j *journal) presentFailure(ctx context.Context) string {
	if err := j.healthy(ctx, j.wanted(ctx), settleTime, nil); err != nil {
		return "the programs already fail: " + err.Error()
	}
	return ""
}

// untouchedProcesses returns those that a new value would not restart.
func (h *Host) untouchedProcesses(ctx context.Context, t trial) []process {
	named := withParts(ctx, h.journal.Units)
	return slices.DeleteFunc(h.processes(), func(p process) bool {
		isNew := !t.Began.IsZero() && !p.started.Before(t.Began.Add(-clockTick))
		return isNew || slices.Contains(named, p.unit)
	})
}

// rehearsalBlocker says why a program on this server would keep the old value, or returns "".
func (h *Host) rehearsalBlocker(s *secret, t trial, copies []string, untouched []process) string {
	if t.Failure != "" {
		return t.Failure
	}
	at := s.location
	blockers, known := h.keeping(at)
	if keeping := holders(slices.DeleteFunc(slices.Clone(untouched), func(p process) bool { return !p.has(s.value) })); len(keeping) > 0 {
		blockers = append(blockers, listed(keeping)+" would keep it in its environment (wait for a job to end; for a service, repeat `conclave adopt` with --rehearse, and a --unit or --reload that restarts it)")
	}
	isRewritten := func(name string) bool {
		s, err := os.Stat(name)
		return err != nil || !t.Began.IsZero() && !s.ModTime().Before(t.Began.Add(-fileClockError))
	}
	stale := slices.DeleteFunc(union(known, copies), isRewritten)
	for _, f := range h.journal.Skipped { // only the plan knows what needs such a file
		if i := slices.Index(stale, f.Path); i >= 0 && f.Reason != rewrittenByRestart {
			blockers, stale = append(blockers, f.Path+" would keep a copy ("+f.Reason+")"), slices.Delete(stale, i, i+1)
		}
	}
	if len(stale) > 0 && t.Began.IsZero() {
		blockers = append(blockers, listed(stale)+" would keep a copy (remove the password from it; if a restart rewrites it, repeat `conclave adopt` with --rehearse)")
	} else if len(stale) > 0 {
		blockers = append(blockers, listed(stale)+" would keep a copy, which the restart did not rewrite (have --reload write it again, or remove the password from it)")
	}
	for _, f := range h.journal.Files {
		if slices.Contains(t.Unopened, f.Path) && slices.Contains(secretsOf(f), at) {
			blockers = append(blockers, "the restart no longer opens "+f.Path+", which an unknown process opened during adoption (make the program or --check read it, or undo the file)")
		}
	}
	return fmt.Sprintf("%.1000s", strings.Join(blockers, ", and "))
}

// fileClockError is the longest tick of the kernel's clock for files.
const fileClockError = 10 * time.Millisecond
