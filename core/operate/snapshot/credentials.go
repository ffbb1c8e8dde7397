package snapshot

import (
	"context"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// credentials replaces the passwords that were set at other systems, after the restore of an older
// snapshot. Once an operator has confirmed that restore, they may change again.
func (b *restoration) credentials(ctx context.Context, root *namespace) error {
	now, err := b.at("")
	if err != nil {
		return err
	}
	if b.out.Own || hold.Of(now) == nil {
		return fault.New(fault.Precondition, "credentials can be imported from a snapshot only after a restore into a new cluster and before an operator confirms it")
	}
	if err := walk(ctx, root, credentials{b}); err != nil {
		return err
	}
	return b.batch.flush(ctx)
}

type credentials struct{ *restoration }

// keysOf returns a namespace of the cluster also if it is locked, and nil if it is missing or
// sealed.
func (c credentials) keysOf(path string) (*state.Chain, *state.View, error) {
	at, err := c.chain(path)
	if err != nil || len(at.Views) <= len(at.Names) {
		return at, nil, err
	}
	return at, at.Views[len(at.Names)], nil
}

func (c credentials) enter(_ context.Context, n *namespace) error {
	_, now, err := c.keysOf(n.path)
	if err != nil || now == nil {
		return err
	}
	entries, err := n.table()
	for _, e := range entries {
		if m := c.Mounts.ByPrefix(now, e.Id+"/"); m != nil {
			n.mounts[e.Id] = &target{engine: m.Engine, path: n.path + e.Mount.Path + "/", savedPrefix: m.Prefix, prefix: m.Prefix, namespace: now.Namespace(), view: now}
		}
	}
	return err
}

func (c credentials) record(ctx context.Context, _ *namespace, t *target, e *entry) error {
	if t == nil || c.ruleFor(t, e) != engine.RestoreCredential || t.view.RevisionOf(e.path) == 0 {
		return nil
	}
	c.out.Records++
	path, r := e.path, e.keep()
	return c.batch.add(ctx, t.namespace, len(r.Value), func(tx *state.Tx) error { tx.Put(path, r); return nil })
}

func (c credentials) descend(_ context.Context, parent *namespace, name string, record *peerv1.NamespaceRecord) (*namespace, error) {
	at, now, err := c.keysOf(parent.path + name)
	if err != nil || fault.Is(at.Closed, fault.NotFound) { // it was made after the older snapshot
		return nil, err
	}
	child, err := parent.child(name, record, nil)
	if err == nil && (child == nil || now == nil) {
		c.leave(parent.path+name, "the namespace is sealed, here or in the snapshot")
		return nil, nil
	}
	return child, err
}
