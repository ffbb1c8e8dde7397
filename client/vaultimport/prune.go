package vaultimport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/client"
)

// readVerdicts notes which groups and enforcements nobody else has changed. Removing an entity or a
// group also changes those that name it.
func (i *importer) readVerdicts(ctx context.Context) error {
	for _, r := range i.ledger.matching(func(r *record) bool { return r.Form == aliasForm }) {
		i.aliasesHere.Store(r.Notes[noteID], true)
	}
	return inParallel(ctx, i.ledger.matching(func(r *record) bool { return r.Form == groupForm || r.Form == enforcementForm }), func(ctx context.Context, r *record) error {
		_, untouched, err := i.sinceImport(ctx, r, nil)
		if untouched {
			i.intact.Store(r.Path, true)
		}
		return err
	})
}

func (i *importer) isIntact(path string) bool {
	_, ok := i.intact.Load(path)
	return ok
}

// pruneIdentities runs before identities are written, which can reuse the names and aliases of
// removed ones.
func (i *importer) pruneIdentities(ctx context.Context) error {
	if err := i.readVerdicts(ctx); err != nil {
		return err
	}
	var err error
	for _, form := range []string{entityForm, groupForm, aliasForm} {
		if err == nil {
			err = i.sweep(ctx, false, func(r *record) bool { return r.Form == form })
		}
	}
	if len(i.report.Removed) == 0 {
		return err
	}
	ctx, cancel := outlasting(ctx)
	defer cancel()
	return cmp.Or(err, inParallel(ctx, i.ledger.matching(func(r *record) bool { return i.isIntact(r.Path) }), func(ctx context.Context, r *record) error {
		return i.recordState(ctx, proto.CloneOf(r))
	}))
}

// prune handles the items of the ledger that this run has not met. An item goes before those that
// it refers to or that restrict it.
func (i *importer) prune(ctx context.Context) error {
	for _, stage := range []func(*record) bool{
		func(r *record) bool { return r.Form == mountForm },
		func(r *record) bool { return r.Kind == "roles" },
		func(r *record) bool { return r.Form == enforcementForm },
		func(r *record) bool { return r.Form == entityForm || r.Form == groupForm },
		func(r *record) bool { return r.Kind != "policies" },
		func(*record) bool { return true },
	} {
		if err := i.sweep(ctx, true, stage); err != nil {
			return err
		}
	}
	return nil
}

// sweep lists or removes what the source has removed. The last sweep also lists the copies of items
// that the run had to skip.
func (i *importer) sweep(ctx context.Context, last bool, match func(*record) bool) error {
	unmet := i.ledger.matching(func(r *record) bool {
		_, met := i.met.Load(r.Path)
		_, known := i.forms[r.Form]
		return !met && known && i.inScope(r.Path) && match(r)
	})
	return inParallel(ctx, unmet, func(ctx context.Context, r *record) error {
		gone, err := i.isGone(ctx, r)
		if errors.Is(err, errStatus) && last {
			i.rejected(nameOf(r), err)
		}
		if errors.Is(err, errForbidden) || errors.Is(err, errStatus) {
			i.incomplete()
			return nil
		}
		if err != nil || !gone && !last {
			return err
		}
		i.met.Store(r.Path, behind)
		switch state, err := i.stateOf(ctx, r); {
		case err != nil:
			return err
		case state == nil:
			i.ledger.set(r.Path, nil)
		case gone:
			return i.retire(ctx, r)
		case owned(r) && r.Form != aliasForm && r.Form != entityForm: // entities report their conflicts
			i.incomplete()
			i.left(nameOf(r), "its copy from an earlier import was not compared and may be outdated: fix what else is reported, or delete it here")
		}
		return nil
	})
}

// isGone asks the source for the item itself, because a list can be filtered or incomplete.
func (i *importer) isGone(ctx context.Context, r *record) (bool, error) {
	if i.abandoning {
		return owned(r), nil
	}
	if gone := i.forms[r.Form].gone; gone != nil {
		return gone(ctx, r.Path)
	}
	data, err := i.from.read(ctx, r.Path, "")
	return data == nil && err == nil, err
}

func (i *importer) retire(ctx context.Context, r *record) error {
	_, untouched, err := i.sinceImport(ctx, r, nil)
	var contents []*record
	if untouched && r.Form == mountForm {
		contents, untouched, err = i.contentsOf(ctx, r)
	}
	why := "it was removed at the source"
	if i.abandoning {
		why = "it was imported"
	}
	switch {
	case err != nil:
		return err
	case !untouched && !i.abandoning && grantsAccess(r):
		i.blockingConflict(r, removedButChanged)
		return nil
	case !untouched:
		i.left(nameOf(r), "%s, but %s: delete it unless you need it", why, whyNotOurs(r))
		return nil
	case !i.Prune:
		i.left(nameOf(r), "%s: run the import with --prune", why)
		return nil
	}
	if err := i.remove(ctx, r); refused(err) || errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnimplemented) {
		if r.Kind != "settings" || strings.HasPrefix(r.Path, "auth/") { // other settings go only with their mount, and let nobody in
			i.incomplete()
		}
		i.left(nameOf(r), "%s, but cannot be removed here: %s", why, err)
		return nil
	} else if err != nil {
		return err
	}
	for _, r := range append(contents, r) {
		i.met.Store(r.Path, behind)
		i.removed(r.Kind, 1)
		i.ledger.set(r.Path, nil)
	}
	if r.Kind != "" && !i.abandoning {
		i.remark(nameOf(r), "%s, so --prune removes it", why)
	}
	return nil
}

func (i *importer) remove(ctx context.Context, r *record) error {
	if i.DryRun {
		i.prunedIDs.Store(r.Notes[noteID], true)
		return nil
	}
	if isBuiltIn, err := i.restoreBuiltIn(ctx, r); isBuiltIn {
		return err
	}
	if remove := i.forms[r.Form].remove; remove != nil {
		return remove(ctx, placeOf(r))
	}
	_, err := i.to.Call(ctx, "delete", placeOf(r), nil)
	return err
}

func (i *importer) isPruned(id string) bool {
	_, ok := i.prunedIDs.Load(id)
	return ok && id != ""
}

// inScope reports whether Options.Mounts selects a path.
func (i *importer) inScope(path string) bool {
	return len(i.Mounts) == 0 || slices.ContainsFunc(i.Mounts, func(mount string) bool { return strings.HasPrefix(path+"/", strings.Trim(mount, "/")+"/") })
}

func inParallel[T any](ctx context.Context, all []T, each func(context.Context, T) error) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, one := range all {
		group.Go(func() error { return each(ctx, one) })
	}
	return group.Wait()
}
