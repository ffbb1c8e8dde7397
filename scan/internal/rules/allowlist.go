package rules

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/conclave-secrets/conclave/scan/internal/match"
)

// Place is where a text comes from.
type Place struct {
	Path, Commit string
	// System is set on hosts and in images. The default allowlist of paths, which describes source
	// repositories, does not apply there.
	System bool
}

type allowlist struct {
	all            bool // every kind of check must pass, not just one
	isDefault      bool
	target         string
	commits        []string
	paths, regexes []*match.Pattern
	stopwords      func() *match.Automaton
}

// evidence is what an allowlist examines.
type evidence struct{ secret, match, line []byte }

func newAllowlist(spec allowlistSpec) (*allowlist, error) {
	a := &allowlist{target: spec.RegexTarget, isDefault: spec.isDefault}
	switch strings.ToUpper(spec.Condition) {
	case "AND", "&&":
		a.all = true
	case "", "OR", "||":
	default:
		return nil, fmt.Errorf(`the condition of an allowlist must be "AND" or "OR", not %q`, spec.Condition)
	}
	if !slices.Contains([]string{"", "secret", "match", "line"}, a.target) {
		return nil, fmt.Errorf(`regexTarget must be "secret", "match" or "line", not %q`, a.target)
	}
	if len(spec.Commits)+len(spec.Paths)+len(spec.Regexes)+len(spec.StopWords) == 0 {
		return nil, errors.New("an allowlist needs commits, paths, regexes or stopwords")
	}
	if slices.Contains(spec.StopWords, "") {
		return nil, errors.New("a stopword is empty")
	}
	for _, commit := range spec.Commits {
		a.commits = append(a.commits, strings.ToLower(strings.TrimSpace(commit)))
	}
	if len(spec.StopWords) > 0 {
		a.stopwords = sync.OnceValue(func() *match.Automaton { return match.NewAutomaton(spec.StopWords) })
	}
	var pathErr, regexErr error
	a.paths, pathErr = patterns(spec.Paths)
	a.regexes, regexErr = patterns(spec.Regexes)
	return a, errors.Join(pathErr, regexErr)
}

func patterns(exprs []string) (all []*match.Pattern, err error) {
	for _, expr := range exprs {
		p, err := match.Parse(expr)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

func anyMatches(patterns []*match.Pattern, text []byte) bool {
	return slices.ContainsFunc(patterns, func(p *match.Pattern) bool { return p.Matches(text) })
}

func (a *allowlist) hasPath(at Place) bool {
	return !(a.isDefault && at.System) && anyMatches(a.paths, []byte(at.Path))
}

// coversPath reports whether the allowlist allows everything at a path.
func (a *allowlist) coversPath(at Place) bool {
	return (!a.all || a.commits == nil && a.regexes == nil && a.stopwords == nil) && a.hasPath(at)
}

// allows also reports whether the verdict depends on the commit.
func (a *allowlist) allows(at Place, e evidence) (allowed, byCommit bool) {
	target := e.secret
	switch a.target {
	case "match":
		target = e.match
	case "line":
		target = e.line
	}
	byCommit = slices.Contains(a.commits, at.Commit)
	hasStopword := a.stopwords != nil && a.stopwords().Contains(e.secret)
	if a.all {
		return (a.commits == nil || byCommit) && (a.stopwords == nil || hasStopword) &&
			(a.paths == nil || a.hasPath(at)) && (a.regexes == nil || anyMatches(a.regexes, target)), byCommit
	}
	return byCommit || hasStopword || anyMatches(a.regexes, target) || a.hasPath(at), byCommit
}
