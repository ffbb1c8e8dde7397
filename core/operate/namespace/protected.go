package namespace

import (
	"cmp"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// protection names the first namespace of a tree with each kind of approval requirement.
type protection struct {
	// open has any requirement, and protected one that also guards against destruction. Sealed had
	// such a requirement when it was sealed; its other requirements are unreadable.
	open, protected, sealed string
}

func (s *Store) findProtection(tx *state.Tx, path string, r *peerv1.NamespaceRecord, found *protection) error {
	v, open := tx.View.In(r.Id)
	switch {
	case tx.View.Opening(r.Id):
		return state.ErrNamespaceOpening
	case !open && r.HasProtected:
		found.sealed = cmp.Or(found.sealed, path)
		return nil
	case !open:
		return nil
	}
	tx.In(v).Guard(required.Fence)
	table, err := s.mounts.Table(v)
	if err != nil {
		return err
	}
	for _, m := range table.ByPath {
		records := required.InMount(v, m.Prefix)
		if len(records) > 0 {
			found.open = cmp.Or(found.open, path)
		}
		if slices.ContainsFunc(records, func(record string) bool { return required.Protects(v, record) }) {
			found.protected = cmp.Or(found.protected, path)
		}
	}
	for record := range v.Scan(state.NamespacesPrefix, "") {
		name := strings.TrimPrefix(record, state.NamespacesPrefix)
		child, err := namespaceOf(v.Begin(false), name)
		if err != nil {
			return err
		}
		if err := s.findProtection(tx, path+"/"+name, child, found); err != nil {
			return err
		}
	}
	return nil
}

// checkUnprotected rejects the deletion of a namespace if it or a descendant has an approval
// requirement. The deletion itself cannot be approved, because the approvers have no access to the
// parent namespace. The key holders can delete a sealed namespace whose key shares are lost.
func (s *Store) checkUnprotected(tx *state.Tx, caller *access.Caller, name string, r *peerv1.NamespaceRecord) error {
	var found protection
	switch err := s.findProtection(tx, name, r, &found); {
	case err != nil:
		return err
	case found.open != "":
		return fault.New(fault.Precondition, "the namespace %s has secrets that require approval; "+
			"run 'conclave approval requirements' there, and disable their mounts or lift the requirements first", found.open)
	case found.sealed != "" && caller.Token.GetPath() != token.GeneratedRoot:
		return fault.New(fault.Precondition, "the sealed namespace %s has protected secrets; unseal it and lift the requirements, "+
			"or use a token from 'conclave operator generate-root'", found.sealed)
	}
	return nil
}
