package vaultimport

import (
	"context"
	"slices"
	"strings"
)

// grantsAccess reports whether an import wrote an item that lets somebody log in or do something.
func grantsAccess(r *record) bool {
	return owned(r) && (slices.Contains([]string{"roles", "policies", "entities", "groups"}, r.Kind) || r.Form == aliasForm || strings.HasPrefix(r.Path, "auth/"))
}

// mustBeCurrent reports whether an outdated copy can allow too much, or lack a password or key that
// only the source has.
func mustBeCurrent(r *record) bool {
	return grantsAccess(r) || owned(r) && (slices.Contains([]string{"methods", "connections", "keys"}, r.Kind) || r.Form == enforcementForm)
}

// The arguments of blockingConflict.
const (
	changedOnBothSides = "it has changed at the source, but %s; the cut-over waits until you make it match the source or delete it here, and import again"
	removedButChanged  = "it was removed at the source, but %s; the cut-over waits until you delete it here, and import again"
)

// blockingConflict lists a copy that the import may not touch, and that must not go live.
func (i *importer) blockingConflict(r *record, format string) {
	i.incomplete()
	i.left(nameOf(r), format, whyNotOurs(r))
}

func whyNotOurs(r *record) string {
	if r.Pending {
		return "an interrupted import did not record what it wrote"
	}
	return "somebody else may have written or changed it here"
}

// checkChangedEntity handles a copy that was changed here, which reconcile never sees.
func (i *importer) checkChangedEntity(ctx context.Context, r *record, theirs *entity) error {
	ours := new(entity)
	if found, _, err := i.find(ctx, placeOf(r), ours); !found || err != nil || ours.Disabled || equal(ours.Policies, theirs.Policies) {
		return err
	}
	sameSource, _, err := i.sinceImport(ctx, r, i.entityItem(nameOf(r), theirs, ours).source)
	if !sameSource && err == nil {
		i.blockingConflict(r, changedOnBothSides)
	}
	return err
}
