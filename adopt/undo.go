//go:build linux

package adopt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/tree"
)

// Undo writes regular files with the current values: the named ones, or all. After the last file,
// it removes the agent and revokes the server's certificate.
func (h *Host) Undo(ctx context.Context, paths []string, force bool) (*Report, error) {
	if h.stored == nil {
		if err := h.dropUnusedIdentity(ctx); err != nil {
			return nil, err
		}
		return &Report{Done: []string{"This server has no adopted files of " + h.app() + "."}}, nil
	}
	var files []*file
	for _, name := range paths {
		f, err := h.adopted(name)
		if resolved, _ := h.resolve(name); err == nil {
			files = append(files, f)
		} else if len(h.journal.Files) > 0 && !slices.ContainsFunc(h.journal.Skipped, func(s skipped) bool { return s.Path == resolved }) {
			return nil, err // it is no repeated undo either
		}
	}
	if len(paths) == 0 {
		files = slices.Clone(h.journal.Files)
	}
	if isPartial := slices.ContainsFunc(h.journal.Files, func(f *file) bool { return !slices.Contains(files, f) }); isPartial && !h.journal.ReadOnly {
		return nil, errors.New("writable files can only be restored together; omit FILE, or first repeat `conclave adopt`")
	}
	if kept := h.keptEdits(ctx, files); kept != nil && !force {
		return nil, fmt.Errorf("%s; or add --force to discard that", strings.Join(kept, "; "))
	}
	unlock, err := h.lock()
	if err != nil {
		return nil, err
	}
	defer unlock()
	return h.undo(ctx, files, nil, force)
}

func (h *Host) adopted(name string) (*file, error) {
	resolved, _ := h.resolve(name)
	if f := h.journal.file(resolved); f != nil {
		return f, nil
	}
	return nil, fmt.Errorf("%q is not adopted; see `conclave adopt status`", name)
}

// undo gives a file its original bytes if they are known, and otherwise the current values.
func (h *Host) undo(ctx context.Context, files []*file, originals map[*file][]byte, force bool) (*Report, error) {
	r, j := new(Report), &h.journal
	files = slices.Compact(slices.SortedFunc(slices.Values(files), func(a, b *file) int { return cmp.Compare(a.Path, b.Path) }))
	linked := slices.DeleteFunc(slices.Clone(files), func(f *file) bool { return !h.linked(f) || originals[f] != nil })
	contents, err := h.current(ctx, linked, force, r)
	if err != nil {
		return nil, err
	}
	for _, f := range files {
		if originals[f] != nil && h.linked(f) {
			contents[f] = originals[f]
		} else if originals != nil && contents[f] != nil {
			r.remains("%s gets the current values, because an earlier run replaced the original.", f.Path)
		}
	}
	_ = h.followReaders(r.did) // restore handles directories whose readers are unknown
	j.Exposed = distinct(j.Exposed, secretsOf(linked...))
	if err := h.save(); err != nil {
		return nil, err
	}
	_ = h.markExposed(ctx) // before any plaintext exists, if the cluster is reachable
	for _, f := range files {
		if err := h.restore(f, contents[f], force, r); err != nil {
			r.remains("%s was not restored: %v. Check it and repeat the command, or add --force.", f.Path, err)
			continue
		}
		if kept := agent.KeptEdits(h.directory(), f.output()); force && kept != nil && removeAll(kept...) == nil {
			r.did("Discarded the earlier edits of %s.", f.Path)
		}
		j.Files = slices.DeleteFunc(j.Files, func(other *file) bool { return other == f })
		j.Skipped = append(j.Skipped, skipped{f.Path, "its adoption was undone; adopt it again", distinct(secretsOf(f), f.Holds)})
	}
	if err := h.withdraw(ctx, h.realPaths(slices.DeleteFunc(files, func(f *file) bool { return slices.Contains(j.Files, f) })), r); err != nil {
		return nil, err
	}
	if h.AsServer && len(j.Exposed) > 0 {
		r.remains("The cluster was not updated: only a team admin can mark values as exposed. Repeat the command with --login.")
	} else if err := h.signOff(ctx, r); err != nil {
		r.remains("The cluster was not updated: %v. Repeat the command.", err)
	}
	return r, nil
}

// current prefers the cluster's values, because the agent may have missed a rotation.
func (h *Host) current(ctx context.Context, files []*file, force bool, r *Report) (contents map[*file][]byte, err error) {
	secrets, outage := h.readAll(ctx, secretsOf(files...))
	// In an outage, the agent's files are restored with their edits.
	if outage == nil && len(files) > 0 && !force {
		if err := h.checkEdits(ctx); err != nil {
			return nil, err
		}
	}
	for _, at := range secretsOf(files...) {
		s := secrets[at]
		if s == nil || force || s.account == nil {
			continue
		}
		if s.role != "" || s.scheduled() {
			return nil, fmt.Errorf("a schedule rotates %s, which will invalidate the restored files; add --force to restore them", s)
		}
		state, err := h.progress(ctx, s)
		if err != nil {
			return nil, err
		}
		if next, _, err := h.pending(ctx, s); err != nil || next != "" && next != s.value || unpromoted(state) {
			return nil, cmp.Or(err, fmt.Errorf("the rotation of %s is unfinished; repeat `conclave adopt rotate`, or add --force", s))
		}
	}
	if outage != nil {
		r.remains("The values are the agent's last ones. A later or scheduled rotation could not be ruled out: %v.", outage)
	}
	contents = map[*file][]byte{}
	for _, f := range files {
		switch {
		case outage == nil && !force && h.heldBack(f):
			return nil, fmt.Errorf("nothing was restored, because %q would get a value that its programs have not accepted (%s); first store a working value or use `conclave kv rollback`, or add --force", f.Path, h.applied().Result)
		case outage == nil:
			contents[f], _, err = f.render(secrets)
		case f.Readers.UID != f.Access.UID && !force && !h.mounted():
			err = errors.New("another user could have changed the agent's file; check it, and add --force")
		default:
			contents[f], err = os.ReadFile(h.target(f))
		}
		if err != nil {
			return nil, errors.Join(fmt.Errorf("nothing was restored, because the content of %q is not available: %w", f.Path, err), outage)
		}
	}
	return contents, nil
}

func (h *Host) restore(f *file, content []byte, force bool, r *Report) error {
	err := tree.At(f.Path, func(d *tree.Dir, name string) error {
		if content == nil {
			if d.Tidy(name); d.Target(name) == h.target(f) {
				return tree.ErrChanged
			}
			_, err := d.Stat(name) // a link that was moved still needs the agent
			return err
		}
		access := f.Access
		if readers, err := d.Readers(access); err != nil || readers != f.Readers {
			access = f.Readers // the directories no longer protect the file as they did
			r.did("%s gets mode %04o, because its permissions or those of its directories have changed.", f.Path, access.Mode)
		}
		if d.Owner() != f.DirOwner && !force {
			return errors.New("its directory has another owner")
		}
		return d.Restore(name, h.target(f), content, access)
	})
	if content == nil && (err == nil || force) {
		r.did("%s is not Conclave's link, and was left unchanged.", f.Path)
		return nil
	}
	if err == nil {
		r.did("%s is a plaintext file again.", f.Path)
		h.Log("restored %s", f.Path)
	}
	return err
}

// withdraw stops the delivery of the files that the journal no longer has.
func (h *Host) withdraw(ctx context.Context, restored map[string]string, r *Report) error {
	if len(h.unchecked()) == 0 {
		h.journal.Running = nil
	}
	if len(h.journal.Files) > 0 && !h.journal.ReadOnly { // the undo must be repeated
		return h.save()
	}
	if len(h.journal.Files) > 0 {
		// The units must stop testing for a file before the agent removes it.
		if err := h.orderUnits(ctx); err != nil {
			return err
		}
		if err := cmp.Or(control(ctx, "stop "+h.agentUnit()), h.forward(restored)); err != nil {
			return err
		}
		err := cmp.Or(h.save(), h.configure(ctx))
		for _, f := range h.journal.Files {
			f.Delivered = f.Delivered || f.Checked && err == nil
		}
		return cmp.Or(err, h.save())
	}
	if err := cmp.Or(h.save(), h.removeUnits(ctx)); err != nil {
		return err
	}
	if state, _ := agent.Probe(h.rendered()); state.Ready {
		r.remains("Stop `conclave agent --config %s`, and no longer start it at boot.", advice.Quote(h.configFile()))
	}
	if err := h.clearDirectory(restored); err != nil {
		return err
	}
	if err := removeAll(h.configFile(), h.templates(), h.drafts(), h.runtime()); err != nil {
		return err
	}
	h.Log("removed the agent's files")
	return nil
}

func (h *Host) markExposed(ctx context.Context) error {
	if h.AsServer {
		return nil
	}
	for j := &h.journal; len(j.Exposed) > 0; j.Exposed = j.Exposed[1:] {
		s, err := h.read(ctx, j.Exposed[0])
		if err == nil {
			err = h.mark(ctx, s, exposedAt(s.version, s.created))
		}
		if err != nil && !errors.Is(err, client.ErrNotFound) {
			return err
		}
	}
	return nil
}

// signOff tells the cluster of an undo. The journal stays until that has succeeded.
func (h *Host) signOff(ctx context.Context, r *Report) error {
	if err := h.markExposed(ctx); err != nil {
		return err
	}
	if len(h.journal.Files) == 0 {
		if err := h.leaveRestored(ctx); err != nil {
			return err
		}
	}
	if err := h.register(ctx); err != nil || len(h.journal.Files) > 0 {
		return err
	}
	if err := h.revoke(ctx); err != nil {
		return err
	}
	r.did("This server has no valid certificate of the app. The secrets are kept, and restored values are marked as exposed.")
	return removeAll(filepath.Dir(h.IdentityFile()), h.rehearsalsFile(), h.writtenCopiesFile(), h.savedCertificates(), h.journalFile())
}

func (h *Host) revoke(ctx context.Context) error {
	if !exists(h.IdentityFile()) {
		return nil
	}
	own, err := h.ownClient()
	if err != nil {
		return err
	}
	defer own.Close()
	if _, err := own.Call(ctx, "write", "sys/enrollment/revoke-self", nil); err != nil && !errors.Is(err, client.ErrUnauthenticated) {
		return err
	}
	h.Log("revoked this server's certificate")
	return nil
}
