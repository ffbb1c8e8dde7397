package snapshot

import (
	"context"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// oneSecret restores a single secret. Each of its transactions is authorized and audited as the
// ordinary write of that secret.
func (b *restoration) oneSecret(ctx context.Context, root *namespace) error {
	r := b.request
	n, err := b.namespaceAt(root, r.Namespace)
	if err != nil {
		return err
	}
	entry, path, err := b.mountOf(n, r.Secret)
	if err != nil {
		return err
	}
	saved, err := n.get(entry.Id + "/" + path)
	if err != nil {
		return err
	}
	if saved == nil || strings.HasPrefix(path, engine.Private) {
		return fault.New(fault.NotFound, "the snapshot has no secret %s", r.Secret)
	}
	t, err := b.targetOf(n, entry, path)
	if err != nil {
		return err
	}
	if err := checkApproval(n, t, path); err != nil {
		return err
	}
	m, before := b.merger(), t.view.Begin(false)
	if err := m.admit(before, t, path, saved); err != nil {
		return err
	}
	action, reason := m.decide(before, n, t, path, saved)
	if pendingAt := t.engine.Restorer.Pending; pendingAt != nil && action != ActionSkip {
		if pending, err := n.get(entry.Id + "/" + pendingAt(path)); err != nil {
			return err
		} else if pending != nil {
			reason = strings.TrimPrefix(reason+"; "+lacksPending, "; ")
		}
	}
	if m.count(t.path+path, action, reason); r.Verify {
		return nil
	}
	route, input, err := t.engine.Restorer.Request(m.call(before, t, path), saved, t.has(before, path))
	if err != nil {
		return err
	}
	b.batch.commit = func(ctx context.Context, do func(*state.Tx) error) error {
		_, err := r.Do(ctx, r.Namespace, engine.Write, entry.Mount.Path+"/"+route, input, func(tx *state.Tx) error {
			switch {
			case action == ActionSkip:
				return fault.New(fault.Precondition, "%s cannot be restored: %s", r.Secret, reason)
			case b.full():
				return errFull
			}
			return do(tx)
		})
		return err
	}
	if err := m.restoreSecret(ctx, n, t, path, saved); err != nil {
		return err
	}
	return b.batch.flush(ctx)
}

// checkApproval keeps a secret that requires approval from being restored into another mount, where
// it would require none.
func checkApproval(n *namespace, t *target, path string) error {
	if t.prefix == t.savedPrefix {
		return nil
	}
	records := required.Candidates(t.savedPrefix, path)
	schedule, err := n.get(state.SchedulesPrefix + t.savedPrefix + path)
	if err != nil {
		return err
	}
	if schedule != nil {
		records = append(records, required.Record(t.savedPrefix, required.ConfigBeside(path)))
	}
	for _, record := range records {
		saved, err := n.get(record)
		if err != nil {
			return err
		}
		if saved != nil || t.view.RevisionOf(record) != 0 {
			return fault.New(fault.Precondition, "%s requires approval, so it can be restored only into its original mount; restore that mount", t.path+path)
		}
	}
	return nil
}

// namespaceAt opens a namespace of the snapshot by its path.
func (b *restoration) namespaceAt(n *namespace, path string) (*namespace, error) {
	for name := range strings.FieldsFuncSeq(path, func(r rune) bool { return r == '/' }) {
		record, err := read(n, state.NamespacesPrefix+name, new(peerv1.NamespaceRecord))
		if err != nil {
			return nil, err
		}
		var live *state.View
		if b.out.Own {
			live, _ = b.at(n.path) // without it, a sealed namespace stays sealed
		}
		if n, err = n.child(name, record, live); err != nil {
			return nil, err
		}
		if n == nil {
			return nil, fault.New(fault.NotFound, "the snapshot has no namespace %s, or it is sealed", path)
		}
	}
	return n, nil
}

// mountOf finds the saved mount that a path lies in. A mount that was moved since is returned with
// its present path.
func (b *restoration) mountOf(n *namespace, path string) (entry *peerv1.MountTable_Entry, inside string, err error) {
	entries, err := n.table()
	if err != nil {
		return nil, "", err
	}
	if now, err := b.at(n.path); err == nil && b.out.Own && now.Namespace() == n.id {
		live, rest := b.Mounts.Of(now, path)
		for _, e := range entries {
			if live != nil && live.Prefix == e.Id+"/" && rest != "" && !isMethod(e) {
				e.Mount.Path = strings.TrimSuffix(path, "/"+rest)
				return e, rest, nil
			}
		}
	}
	for _, e := range entries {
		if rest, in := strings.CutPrefix(path, e.Mount.Path+"/"); in && !isMethod(e) {
			return e, rest, nil
		}
	}
	return nil, "", fault.New(fault.NotFound, "the snapshot has no mount that contains %s", path)
}

// targetOf returns the mount that is now at the path of a saved one.
func (b *restoration) targetOf(n *namespace, saved *peerv1.MountTable_Entry, path string) (*target, error) {
	now, err := b.at(n.path)
	if err != nil {
		return nil, err
	}
	m, inside := b.Mounts.Of(now, b.request.Secret)
	if m == nil || !m.Secrets() || !m.Engine.Reads(saved.Mount.Type) || inside != path {
		return nil, fault.New(fault.Precondition, "there is no mount %s of the type %s now; create it with 'conclave mount enable'", saved.Mount.Path, saved.Mount.Type)
	}
	if k := m.Engine.Records.Of(path); k == nil || k.Restore != engine.RestoreSecret {
		return nil, fault.New(fault.Precondition, "%s is not a stored secret, and is restored only with its mount", b.request.Secret)
	}
	return &target{
		engine: m.Engine, path: n.path + saved.Mount.Path + "/", savedPrefix: saved.Id + "/", prefix: m.Prefix, namespace: now.Namespace(), view: now,
		saved: b.Mounts.Saved(now, saved), live: m,
	}, nil
}

const lacksPending = "the snapshot also has the pending value of a rotation, which is not restored, and may be the only one that works; " +
	"to get it, restore the snapshot into a new cluster, or have the account reset; see --sql in 'conclave env schedule --help'"
