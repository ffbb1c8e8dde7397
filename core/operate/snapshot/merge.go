package snapshot

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What a restore does with a secret, see conclavev1.SnapshotSecret.
const (
	ActionRestore    = "restore"
	ActionNewVersion = "new-version"
	ActionSkip       = "skip"
)

// maxListed bounds the paths that a response lists for each action.
const maxListed = 1000

// merger restores mounts and secrets into the snapshot's own cluster.
type merger struct {
	*restoration
	listed map[string]int
	// found says that the namespace of the request is in the snapshot.
	found bool
	// remounted are the deleted mounts that it restores.
	remounted []*target
}

func (b *restoration) merger() *merger { return &merger{restoration: b, listed: map[string]int{}} }

func (b *restoration) merge(ctx context.Context, root *namespace) error {
	m := b.merger()
	if err := walk(ctx, root, m); err != nil {
		return err
	}
	if !m.found {
		return fault.New(fault.NotFound, "the snapshot has no namespace %s", b.request.Namespace)
	}
	slices.SortFunc(b.out.Secrets, func(x, y *conclavev1.SnapshotSecret) int { return strings.Compare(x.Path, y.Path) })
	if err := m.restrictRemounted(ctx); err != nil {
		return err
	}
	for _, t := range m.remounted {
		if err := b.batch.add(ctx, t.namespace, 0, func(tx *state.Tx) error { tx.Delete(remountMark(t.prefix)); return nil }); err != nil {
			return err
		}
	}
	return b.batch.flush(ctx)
}

func (m *merger) enter(ctx context.Context, n *namespace) error {
	if !within(strings.TrimSuffix(n.path, "/"), m.request.Namespace) {
		return nil // it is on the way to the requested one
	}
	m.found = true
	now, err := m.at(n.path)
	if err != nil {
		return err
	}
	switch _, err := m.evaluate(now.Begin(false)); {
	case err == nil:
	case strings.TrimSuffix(n.path, "/") == m.request.Namespace:
		return err
	default:
		m.leave(strings.TrimSuffix(n.path, "/"), fault.From(err).Msg)
		return nil
	}
	return m.remount(ctx, n)
}

func (m *merger) descend(_ context.Context, parent *namespace, name string, record *peerv1.NamespaceRecord) (*namespace, error) {
	path, wanted := parent.path+name, m.request.Namespace
	onTheWay := within(wanted, path)
	if !onTheWay && (m.request.Mount != "" || !within(path, wanted)) {
		return nil, nil
	}
	var child *namespace
	why := "the namespace is currently deleted, sealed or locked, and is left unchanged"
	if now, err := m.at(path); err == nil && now.Namespace() == record.Id {
		above, _ := now.Above()
		if child, err = parent.child(name, record, above); err != nil {
			return nil, err
		}
		why = "the snapshot was saved before the namespace was first unsealed in this cluster; use a later one"
	}
	switch {
	case child != nil:
		m.out.Namespaces++
	case onTheWay:
		return nil, fault.New(fault.Precondition, "%s cannot be restored: %s", path, why)
	default:
		m.leave(path, why)
	}
	return child, nil
}

// has reports whether the mount has a record, and makes the transaction depend on that.
func (t *target) has(tx *state.Tx, path string) bool {
	tx.Guard(t.prefix + path)
	return tx.View.PositionOf(t.prefix+path) > t.since
}

func (m *merger) record(ctx context.Context, n *namespace, t *target, e *entry) error {
	if t == nil {
		return nil
	}
	if present, _ := t.view.State().Get(e.name); t.since == 0 && bytes.Equal(present.Value, e.value) && !m.expired(&e.record) {
		return nil
	}
	path := e.path[len(t.savedPrefix):]
	switch m.ruleFor(t, e) {
	case engine.RestoreSecret:
		action, reason := m.decide(t.view.Begin(false), n, t, path, &e.record)
		if action != "" && action != ActionSkip {
			if err := m.admit(t.view.Begin(false), t, path, &e.record); err != nil {
				action, reason = ActionSkip, fault.From(err).Msg
			}
		}
		if m.count(t.path+path, action, reason); action == "" || action == ActionSkip || m.request.Verify {
			return nil
		}
		return m.restoreSecret(ctx, n, t, path, e.keep())
	case engine.RestoreWithMount, engine.RestoreCredential:
		if t.since == 0 && t.engine.Restorer == nil {
			return m.reportKept(t, e)
		}
		if t.since == 0 || t.has(t.view.Begin(false), path) {
			return nil
		}
		m.out.Records++
		return m.putUnless(ctx, t, path, path, e.keep(), func(tx *state.Tx) error { guard.Recovery.Exempt(tx); return nil })
	}
	return nil
}

// reportKept names a mount that cannot take a saved record, unless it has the same one.
func (m *merger) reportKept(t *target, e *entry) error {
	present, _, err := t.view.Get(e.path)
	if present == nil || !m.request.MissingOnly && !bytes.Equal(present.Value, e.record.Value) {
		m.leave(strings.TrimSuffix(t.path, "/"), "the mount has changed, and keeps its current contents, because external accounts or devices depend on them")
	}
	return err
}

// putUnless queues a record, which is written unless the mount has the record at another path.
func (m *merger) putUnless(ctx context.Context, t *target, other, path string, r *engine.Record, admit func(*state.Tx) error) error {
	return m.batch.add(ctx, t.namespace, len(path)+len(r.Value), func(tx *state.Tx) error {
		if !t.has(tx, other) {
			tx.Put(t.prefix+path, r)
		}
		return admit(tx)
	})
}

// expired reports whether a value was current in the snapshot, and has expired since.
func (m *merger) expired(saved *engine.Record) bool {
	at := saved.Index.GoneAt
	return !saved.Index.Gone && at > m.out.Made.GetSeconds() && at <= m.Host.Node().Now().Unix()
}

const hasExpired = "its value in the snapshot has expired since (delete_version_after)"

// decide returns what to do with a secret, "" for nothing, and why it is skipped or what else the
// operator must know.
func (m *merger) decide(tx *state.Tx, n *namespace, t *target, path string, saved *engine.Record) (action, reason string) {
	if action, reason = m.compare(tx, t, path, saved); action == "" {
		return "", ""
	}
	if err := m.checkWithdrawn(tx, n, t, path, saved); err != nil { // first, because other reasons advise how to get the value
		return ActionSkip, fault.From(err).Msg
	}
	return action, reason
}

// compare is decide by the secret's own records. An operator who names a single secret asks for its
// saved value, also if that was destroyed or rotated.
func (m *merger) compare(tx *state.Tx, t *target, path string, saved *engine.Record) (action, reason string) {
	named, expired := m.request.Secret != "", m.expired(saved)
	switch {
	case t.has(tx, path):
	case !expired:
		return ActionRestore, ""
	case named:
		return ActionRestore, hasExpired + "; 'conclave kv undelete' makes it readable"
	default:
		return ActionSkip, hasExpired + "; 'conclave kv restore' restores it as a deleted version"
	}
	d, err := t.engine.Restorer.Compare(m.call(tx, t, path), saved)
	switch {
	case m.request.MissingOnly && !d.Deleted:
		return "", ""
	case err != nil:
		return ActionSkip, fault.From(err).Msg
	case expired && !d.Same:
		return ActionSkip, hasExpired
	case d.Empty && named:
		return ActionSkip, "its newest version in the snapshot is deleted or destroyed"
	case d.Empty, d.Same:
		return "", ""
	case d.Replaces:
		return ActionSkip, "it keeps no history, so its present value would be lost; raise max_versions, upgrade a kv-v1 mount, or move the secret away first"
	case d.Destroyed && !named && !m.request.IncludeDestroyed:
		return ActionSkip, "its version in the snapshot was or may have been destroyed since; --include-destroyed restores it"
	case d.Rotated && !named:
		return ActionSkip, "it was rotated since, so its target may reject the old value; 'conclave kv restore' restores it"
	case !d.Deleted && !named && tx.View.RevisionOf(state.SchedulesPrefix+t.prefix+path) != 0:
		return ActionSkip, "a schedule manages it, and variables can refer to fields that the old value lacks; 'conclave kv restore' restores it"
	case d.Rewired && !named:
		return ActionSkip, "its references have changed since, so its programs could get a revoked value or lose a grant; 'conclave kv restore' restores it, and so does a rollback; see 'conclave env rollback --help'"
	case d.Deleted:
		return ActionRestore, ""
	}
	return ActionNewVersion, ""
}

func (m *merger) count(path, action, reason string) {
	switch action {
	case "":
		return
	case ActionSkip:
		m.out.Skipped++
	case ActionRestore:
		m.out.Missing++
	default:
		m.out.Different++
	}
	if action != ActionSkip {
		m.out.Records++
	}
	if m.listed[action]++; m.listed[action] <= maxListed && !m.request.OnlyVerifies() {
		m.out.Secrets = append(m.out.Secrets, &conclavev1.SnapshotSecret{Path: path, Action: action, Reason: reason})
	}
}

// restoreSecret queues the writes for a secret. The parts of a missing secret come first, so that
// it is complete when it appears. The last step decides again, on the state that it commits to.
func (m *merger) restoreSecret(ctx context.Context, n *namespace, t *target, path string, saved *engine.Record) error {
	existed, size := t.has(t.view.Begin(false), path), len(path)+len(saved.Value)
	if existed {
		present, _, err := t.view.Get(t.prefix + path)
		if err != nil {
			return err
		}
		size += len(present.Value)
	} else if err := m.restoreParts(ctx, n, t, path, saved); err != nil {
		return err
	}
	return m.batch.add(ctx, t.namespace, size, func(tx *state.Tx) error {
		if err := m.admit(tx, t, path, saved); err != nil {
			return err
		}
		switch action, _ := m.decide(tx, n, t, path, saved); {
		case action == "":
		case action == ActionSkip:
			return fault.New(fault.Conflict, "%s was changed during the restore; run the restore again", t.path+path)
		case t.has(tx, path):
			return t.engine.Restorer.Apply(m.call(tx, t, path), saved)
		case existed:
			return fault.New(fault.Conflict, "%s was deleted during the restore; run the restore again", t.path+path)
		default:
			tx.Put(t.prefix+path, saved)
		}
		return nil
	})
}

func (m *merger) restoreParts(ctx context.Context, n *namespace, t *target, path string, saved *engine.Record) error {
	err := n.eachPart(t, path, saved, func(part string, r *engine.Record) error {
		return m.putUnless(ctx, t, path, part, r, func(tx *state.Tx) error { return m.admit(tx, t, path, saved) })
	})
	return cmp.Or(err, ctx.Err())
}

// eachPart visits the saved records that are restored with a missing secret.
func (n *namespace) eachPart(t *target, path string, saved *engine.Record, visit func(part string, r *engine.Record) error) error {
	if t.engine.Restorer.Parts == nil {
		return nil
	}
	parts, err := t.engine.Restorer.Parts(path, saved)
	for _, part := range parts {
		if k := t.engine.Records.Of(part); k == nil || k.Restore != engine.RestoreWithSecret {
			continue
		}
		r, err := n.get(t.savedPrefix + part)
		if err == nil && r != nil {
			err = visit(part, r)
		}
		if err != nil {
			return err
		}
	}
	return err
}
