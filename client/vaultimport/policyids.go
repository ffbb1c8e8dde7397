package vaultimport

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// idPattern matches the IDs of Vault and of Conclave.
const idPattern = `([0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}|[0-9a-f]{24}\b)`

var (
	// literalID matches an ID in an identity path or as a parameter's value. Other paths, such as
	// those of secrets, keep the source's IDs.
	literalID  = lazyregexp.New(`(identity/[a-z/+-]*|")` + idPattern)
	issuerPath = lazyregexp.New(`^(.+/)(?:issuer|key)/` + idPattern)
)

func (i *importer) whenIDsAreKnown(step func(context.Context) error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.afterIDs = append(i.afterIDs, step)
}

func (i *importer) policyIDs(ctx context.Context) error {
	return inParallel(ctx, i.afterIDs, func(ctx context.Context, step func(context.Context) error) error { return step(ctx) })
}

// checkIDs handles the IDs in a policy that cannot be translated.
func (i *importer) checkIDs(ctx context.Context, path string, p *policy.Policy) error {
	for _, r := range p.Rules {
		named := issuerPath.FindStringSubmatch(r.Path)
		if named == nil || i.Snapshot != nil || i.theirMounts[named[1]].Type != "pki" {
			continue
		}
		const reason = "a rule names the ID of a PKI issuer or key, which only --snapshot keeps: write the policy here with the new ID"
		switch ours, _ := i.have(ctx, named[0]); {
		case ours != nil:
		case denies(r):
			return errors.New(reason)
		default:
			i.left(path, reason)
		}
	}
	if path != "sys/policies/acl/default" && slices.ContainsFunc(p.Rules, speaksOfIDs) {
		i.whenIDsAreKnown(func(context.Context) error {
			if i.ledger == nil || anyChanged(i.entities) || anyChanged(i.groupIDs) {
				i.left(path, "it refers to entity or group IDs, which change on import: move the secrets stored under the old IDs")
			}
			return nil
		})
	}
	return nil
}

func anyChanged(ids map[string]string) bool {
	for theirs, ours := range ids {
		if theirs != ours {
			return true
		}
	}
	return false
}

// policyWithIDs writes a policy before the identities that it restricts, and corrects its IDs when
// those are known.
func (i *importer) policyWithIDs(ctx context.Context, path, theirs, ours string, found bool) error {
	masked := func(text string) string { return strings.TrimSpace(literalID.ReplaceAllString(text, "$1")) }
	written := !found || masked(ours) != masked(theirs)
	if written {
		if became, err := i.storePolicy(ctx, i.policyItem(path, theirs, ours, found), theirs, ours); became == behind || err != nil {
			return err
		}
		ours = theirs
	}
	i.whenIDsAreKnown(func(ctx context.Context) error {
		text, err := i.withOurIDs(ctx, path, theirs)
		it := i.policyItem(path, text, ours, true)
		if err != nil || written && it.equal {
			return err
		}
		if written {
			it.uncounted = true
			_, err = i.apply(ctx, it, i.ledger.get(path), made)
			return err
		}
		if !it.equal && strings.TrimSpace(ours) == strings.TrimSpace(theirs) { // only an import writes the source's IDs
			it.proven, it.change = true, &change{what: "it names IDs of the source, which differ here", update: true}
		}
		_, err = i.storePolicy(ctx, it, text, ours)
		return err
	})
	return nil
}

func (i *importer) withOurIDs(ctx context.Context, path, text string) (string, error) {
	name := strings.TrimPrefix(path, "sys/policies/acl/")
	p, err := policy.Parse(name, []byte(text))
	if err != nil {
		return "", err
	}
	var pairs []string
	for _, match := range literalID.FindAllStringSubmatch(text, -1) {
		id := match[2]
		ours := cmp.Or(i.entities[id], i.groupIDs[id], i.mfaMethods[id])
		if alias, ok := i.aliasIDs.Load(id); ok {
			ours = alias.(string)
		}
		if ours == "" {
			if ours, err = i.namesake(ctx, id); err != nil && !i.forbidden(path, err) {
				return "", err
			}
			// A namesake inherits the denials, but no grants.
			grants := match[1] == `"` || slices.ContainsFunc(p.Rules, func(r *policy.Rule) bool { return !denies(r) && strings.Contains(r.Path, id) })
			if err != nil || ours != "" && ours != id && grants {
				i.left(path, "its rules for %s do not apply, because that entity or group is not imported: fix what is reported for it and import with --update", id)
				i.lose(name)
				continue
			}
		}
		pairs = append(pairs, match[0], match[1]+cmp.Or(ours, id))
	}
	return strings.NewReplacer(pairs...).Replace(text), nil
}

// namesake returns the ID of the cluster's entity or group that has the name of one at the source.
func (i *importer) namesake(ctx context.Context, id string) (string, error) {
	for _, kind := range []string{"group", "entity"} {
		theirs, err := i.allFields(ctx, "identity/"+kind+"/id/"+id)
		if err != nil {
			return "", err
		}
		if theirs != nil {
			var ours struct{ ID string }
			_, err := i.lookUp(ctx, kind, map[string]any{"name": theirs["name"]}, &ours)
			return ours.ID, err
		}
	}
	return "", nil
}
