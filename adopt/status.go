//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Status checks every link, the agent's files, the programs, and which credentials are still
// exposed. Without the cluster, it reports what it can.
func (h *Host) Status(ctx context.Context) (*Report, error) { return h.status(ctx, time.Time{}) }

// status waits for confirmations until a time.
func (h *Host) status(ctx context.Context, until time.Time) (*Report, error) {
	if err := h.requireAdopted(); err != nil {
		return nil, err
	}
	r, j := new(Report), &h.journal
	switch {
	case len(j.Files) == 0:
		r.remains("An undo is unfinished. Repeat `conclave adopt undo`.")
	case j.AllowDisk:
		r.remains("The files are writable and in plaintext in %s, so rotations wait. Run `conclave adopt undo`, and adopt them again with --cache.", h.directory())
	case !j.ReadOnly:
		r.remains("The files are writable, so a write to them does not last, and rotations wait. Repeat `conclave adopt` with your --check, or run `conclave adopt undo`.")
	case !j.takesRehearsals():
		r.remains("No paths are recorded to search for copies, so rotations wait. Repeat `conclave adopt`.")
	case len(j.Exposed) > 0:
		r.remains("The cluster does not know that %s was in plaintext here. Repeat `conclave adopt`, or the undo, with --login.", j.Exposed[0])
	case len(h.unchecked()) > 0:
		r.remains("The adoption is unfinished. Repeat `conclave adopt`, or undo it.")
	}
	for _, f := range j.Files {
		var names []string
		for _, at := range secretsOf(f) {
			names = append(names, strings.TrimPrefix(at.String(), at.Mount+"/"+h.app()+"/"))
		}
		if h.linked(f) {
			r.did("%s is adopted, with %s.", f.Path, strings.Join(names, ", "))
		} else {
			r.remains("%s is not a link to the agent's file. Deploy the link, adopt the file again, or undo it.", f.Path)
		}
	}
	if err := j.healthy(ctx, j.wanted(ctx), settleTime, nil); err != nil && len(j.Files) > 0 {
		r.remains("The programs fail: %v.", err)
	}
	for _, edit := range h.keptEdits(ctx, j.Files) {
		r.remains("%s.", edit)
	}
	for _, s := range j.Skipped {
		if exists(s.Path) {
			r.remains("%s was skipped: %s.", s.Path, s.Reason)
		}
	}
	h.reportUpgrades(r)
	used, files := secretsOf(j.Files...), j.Files
	secrets, err := h.readAll(ctx, used)
	if err != nil {
		r.remains("The values were not checked: %v.", err)
		used, files = nil, nil
	}
	if err := h.checkReaders(); err != nil {
		r.remains("Readers: %v.", err)
	}
	for _, f := range files {
		r.warnOfExecutable(f, secrets)
		r.warnOfPHP(f, "a=b!c~", used...)
		if f.whole() {
			h.reportExpiry(r, f, secrets[f.Parts[1].Secret], time.Now())
		}
		if f.WhyWhole != "" && (len(f.Holds) > 0 || secrets[f.Parts[1].Secret].exposed()) {
			r.remains("%s is stored whole, because %s. To rotate a password in it, undo the file, change it, and adopt it again.", f.Path, f.WhyWhole)
		} else if !f.whole() && len(f.Holds) > 0 {
			r.remains("%s has a copy of %s in its text. Remove it with `conclave adopt edit`.", f.Path, f.Holds[0].name())
		}
	}
	if err := h.unedited(ctx, files, secrets); err != nil {
		r.remains("%v.", err)
	} else if err := h.delivered(secrets, files...); err != nil {
		r.remains("Delivery: %v.", err)
	}
	if slices.ContainsFunc(j.Files, h.heldBack) {
		r.remains("A reboot would install a value that the programs have not accepted. If it is bad, store another value, or use `conclave kv rollback`.")
	}
	h.reportCache(ctx, r, until)
	var all []*secret
	for _, at := range used {
		s := secrets[at]
		all = append(all, s)
		// The cluster removes the entry only together with a record, which 0.4.0 did not write.
		if slices.ContainsFunc(j.Former, func(serial string) bool { return s.custom[serverPrefix+serial] != "" }) {
			r.remains("%s lists this server's earlier certificate, which blocks its rotation. Repeat `conclave adopt` with --login.", s.name())
		}
		if s.account != nil {
			r.failed(s, h.checkCopies(ctx, s, slices.Collect(maps.Values(secrets))))
			state, err := h.progress(ctx, s)
			if r.failed(s, err); s.scheduled() && state.GetFailure() != "" {
				r.remains("%s: the last rotation failed: %s.", s.name(), state.Failure)
			}
			// A server's own identity can read neither a schedule nor another service's pending
			// secret.
			next, _, err := h.pending(ctx, s)
			if !errors.Is(err, client.ErrDenied) {
				r.failed(s, err)
			}
			if next != "" || unpromoted(state) {
				r.remains("The rotation of %s is unfinished, and programs may be locked out. Repeat `conclave adopt rotate` now.", s)
				continue
			}
		}
		if !h.advise(ctx, r, s) {
			r.failed(s, await(ctx, time.Until(until), func() error { return h.confirmed(ctx, s) }))
		}
	}
	h.reportCopies(ctx, r, all)
	h.reportRemnants(ctx, r, all...)
	return r, nil
}

// advise adds the next step for a secret, if there is one.
func (h *Host) advise(ctx context.Context, r *Report, s *secret) bool {
	isWholeFile := s.whole && s.field == classFields[client.Variables] && !isOneWord(s.value)
	mayBePassword := s.field == passwordField || s.whole && isOneWord(s.value)
	switch {
	case s.unverified() && s.account != nil:
		r.remains("%s: the old password may still work. Run `conclave adopt rotate`.", s)
	case s.unverified():
		versions, err := h.history(ctx, s)
		if s.repeats(versions, s.value) {
			r.remains("%s has an exposed or earlier value again. Keep it valid, get a new one from its issuer, then run `conclave adopt replace %s`.", s, advice.Quote(s.name()))
		} else if pending := h.stillNeeded(ctx, s, versions); pending != nil && !errors.Is(pending, client.ErrDenied) {
			r.remains("%s: keep the old value valid, because %v.", s, pending)
		} else if err = cmp.Or(err, pending); err != nil {
			r.remains("%s: cannot tell whether the old value is still in use: %v. Run `conclave adopt status` with --login.", s, err)
		} else if isWholeFile {
			r.remains("%s: revoke the old values that the file no longer has, renew any others, then run `conclave adopt replace %s --revoked`.", s, advice.Quote(s.name()))
		} else {
			r.remains("%s: revoke the old value at its issuer, then run `conclave adopt replace %s --revoked`.", s, advice.Quote(s.name()))
		}
	case s.exposed() && s.account != nil:
		r.remains("%s is exposed. Adopt the other servers that use it, then run `conclave adopt rotate`.", s)
	case s.exposed() && ownKey.MatchString(s.name()):
		r.remains("%s is exposed. Warning: encrypted data or sessions may depend on it. Follow its program's procedure for changing keys before you run `conclave adopt replace %s`.", s, advice.Quote(s.name()))
	case s.exposed() && isWholeFile:
		r.remains("%s is exposed, and is a whole file; `conclave adopt status` says how to change that. Otherwise renew every credential in it, then run `conclave adopt replace %s @FILE`.", s, advice.Quote(s.name()))
	case s.exposed() && mayBePassword:
		r.remains("%s is exposed. For a database, run `conclave adopt rotate %s --account URL`. Otherwise, if no encrypted data depends on it, get a new value from its issuer, then run `conclave adopt replace %[2]s`.", s, advice.Quote(s.name()))
	case s.exposed():
		r.remains("%s is exposed. If no encrypted data depends on it, get a new value from its issuer, then run `conclave adopt replace %s`.", s, advice.Quote(s.name()))
	default:
		return false
	}
	return true
}

// stillNeeded fails unless programs have read the current version everywhere, and no known file has
// an earlier one.
func (h *Host) stillNeeded(ctx context.Context, s *secret, versions map[uint32]string) error {
	if err := h.confirmed(ctx, s); err != nil {
		return err
	}
	if err := h.checkTeamCopies(ctx, s); err != nil {
		return err
	}
	copies, err := h.copiesOfEarlier(ctx, s, versions)
	if len(copies) > 0 {
		return fmt.Errorf("%s still has it; restart a process, and delete a file or have its program write it again", listed(copies))
	} else if err != nil {
		return err
	}
	unread, err := h.unreadBy(ctx, s)
	if len(unread) > 0 {
		return fmt.Errorf("no program has read the new one from %s; run or restart its program, and then `conclave adopt status`", listed(unread))
	}
	for _, x := range s.servers() {
		if x.Blocker != "" && x.serial != h.journal.Serial {
			return fmt.Errorf("on %s, %s; revoke it when `conclave adopt status` on each server names no file that still has it", x, x.Blocker)
		}
	}
	return err
}

// ownKey matches the names of keys that a program makes for itself.
var ownKey = lazyregexp.New(`(master|production|app|django-secret|^secret)-key|crypt|cipher|fernet|signing|session|cookie|jwt|salt|pepper|passphrase`)
