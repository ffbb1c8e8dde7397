package findings

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ExpandSelector replaces each term finding=ID in the selector of a break-glass order with terms
// for the finding's live matches. Approvers thus sign the secrets, and not a list that can change.
func (s *Store) ExpandSelector(ctx context.Context, root *state.View, now time.Time, selector []string) ([]string, error) {
	var ids, namespaces, expanded []string
	for _, term := range selector {
		key, value, _ := strings.Cut(term, "=")
		if key == "finding" {
			ids = append(ids, value)
			continue
		}
		if expanded = append(expanded, term); key == "namespace" {
			namespaces = append(namespaces, strings.Trim(strings.TrimSuffix(value, "/*"), "/"))
		}
	}
	if len(ids) == 0 {
		return selector, nil
	}
	if len(namespaces) > 1 {
		return nil, fault.New(fault.Invalid, "the term finding names something in one namespace; propose one order for each namespace")
	}
	namespace := cmp.Or(namespaces...)
	if path := strings.TrimPrefix(namespace+"/sys/findings", "/"); !access.CallerOf(ctx).May(policy.Sudo, path, now) {
		return nil, fault.New(fault.Denied, "permission denied: the term finding requires the sudo capability on %q", path)
	}
	at, err := state.Within(root, namespace)
	if err != nil {
		return nil, err
	}
	if len(at.Views) <= len(at.Names) {
		return nil, at.Closed
	}
	w := &viewer{Store: s, view: at.Views[len(at.Views)-1], now: now}
	var terms []string
	for _, id := range ids {
		more, err := w.termsOf(id)
		if err != nil {
			return nil, fault.Wrap(err, fault.KindOf(err), "the term finding: %s", fault.From(err).Msg)
		}
		terms = append(terms, more...)
	}
	terms = slices.Compact(slices.Sorted(slices.Values(terms)))
	if strings.HasPrefix(terms[0], "path=") != strings.HasPrefix(terms[len(terms)-1], "path=") {
		return nil, fault.New(fault.Invalid, "the term finding matches both tokens and secrets, which one selector cannot name; propose one order with token= and one with path=")
	}
	return append(expanded, terms...), nil
}

// termsOf returns at least one term.
func (w *viewer) termsOf(id string) (terms []string, err error) {
	f, _, err := loadWithSource(w.view.Begin(false), id)
	if f == nil {
		return nil, cmp.Or(err, error(errNoFinding))
	}
	if f.MoreMatches {
		return nil, fault.New(fault.Precondition, "more than %d secrets have its value, and the order would miss some; select a directory or a label instead", maxMatches)
	}
	revocable := ""
	for _, m := range f.Matches {
		switch shown := w.describeMatch(m); {
		case !m.Live:
		case m.KeyPair:
			revocable = shown.Path
		case shown.TokenAccessor != "":
			terms = append(terms, "token="+shown.TokenAccessor)
		case shown.Path != "":
			terms = append(terms, "path="+shown.Path)
		}
	}
	if len(terms) == 0 && revocable != "" {
		return nil, fault.New(fault.Precondition, "it is the key of %s; select that certificate or issuer instead", revocable)
	}
	if len(terms) == 0 {
		return nil, fault.New(fault.Precondition, "its state is %s, so it selects nothing", f.state(w.now))
	}
	return terms, nil
}
