package rules

import (
	"errors"
	"fmt"
	"slices"

	"github.com/conclave-secrets/conclave/scan/internal/match"
)

// Detector is one of Conclave's own detectors. Allowlists and disabledRules name it like a rule.
type Detector struct {
	ID, Description string
	// Regex is empty for a detector that parses files.
	Regex string
	// Check returns the value and class of a match, given its groups, or an empty class.
	Check func(groups []string) (value, class, suppressed string)
}

// Rule is a rule of a configuration file, or a Detector.
type Rule struct {
	ID, Description string
	// Own is set for a Detector.
	Own bool

	check       func(groups []string) (value, class, suppressed string)
	regex, path *match.Pattern
	secretGroup int
	entropy     float64
	allowlists  []*allowlist
	required    []requirement
	skipReport  bool
}

// Set is a compiled configuration. It is safe for concurrent use.
type Set struct {
	// Warnings describe settings that have no effect.
	Warnings []string

	rules      []*Rule
	index      map[string]int
	allowlists []*allowlist
	patterns   *match.Set
}

// Compile checks a configuration and reports all of its problems.
func Compile(f *File, detectors []Detector) (*Set, error) {
	s := &Set{index: map[string]int{}}
	var members []match.Member
	var problems []error
	add := func(spec ruleSpec, d *Detector) {
		r, err := newRule(spec, d)
		if err != nil {
			problems = append(problems, fmt.Errorf("rule %q: %w", spec.ID, err))
		}
		s.index[r.ID], s.rules = len(s.rules), append(s.rules, r)
		members = append(members, match.Member{Pattern: r.regex, Keywords: spec.Keywords})
	}
	for _, spec := range f.Rules {
		add(spec, nil)
	}
	for _, d := range detectors {
		if s.Rule(d.ID) == nil && !slices.Contains(f.Extend.DisabledRules, d.ID) {
			add(ruleSpec{ID: d.ID, Description: d.Description, Regex: d.Regex}, &d)
		}
	}
	for _, r := range s.rules {
		for _, required := range r.required {
			if s.Rule(required.ID) == nil {
				problems = append(problems, fmt.Errorf("rule %q requires the rule %q, which does not exist", r.ID, required.ID))
			}
		}
	}
	for _, spec := range f.Allowlists {
		a, err := newAllowlist(spec.allowlistSpec)
		problems = append(problems, err)
		if len(spec.TargetRules) == 0 {
			s.allowlists = append(s.allowlists, a)
		}
		for _, id := range spec.TargetRules {
			if r := s.Rule(id); r != nil {
				r.allowlists = append(r.allowlists, a)
			} else {
				s.Warnings = append(s.Warnings, fmt.Sprintf("an allowlist targets the rule %q, which is not in use", id))
			}
		}
	}
	if err := errors.Join(problems...); err != nil {
		return nil, err
	}
	s.patterns = match.NewSet(members)
	return s, nil
}

func newRule(spec ruleSpec, d *Detector) (r *Rule, err error) {
	r = &Rule{
		ID: spec.ID, Description: spec.Description, secretGroup: spec.SecretGroup, entropy: spec.Entropy,
		required: spec.Required, skipReport: spec.SkipReport,
	}
	switch {
	case d != nil:
		r.Own, r.check = true, d.Check
	case spec.Regex == "" && spec.Path == "":
		return r, errors.New("it needs a regex or a path")
	case slices.Contains(spec.Keywords, ""):
		return r, errors.New("a keyword is empty")
	}
	if spec.Regex != "" {
		if r.regex, err = match.Parse(spec.Regex); err != nil {
			return r, err
		}
		if r.secretGroup < 0 || r.secretGroup > r.regex.Groups() {
			return r, fmt.Errorf("secretGroup is %d, but the regex has %d groups", r.secretGroup, r.regex.Groups())
		}
	}
	if spec.Path != "" {
		if r.path, err = match.Parse(spec.Path); err != nil {
			return r, err
		}
	}
	for _, list := range spec.Allowlists {
		a, err := newAllowlist(list)
		if err != nil {
			return r, err
		}
		r.allowlists = append(r.allowlists, a)
	}
	return r, nil
}

// Rule returns a rule, or nil if it is not in use.
func (s *Set) Rule(id string) *Rule {
	if i, ok := s.index[id]; ok {
		return s.rules[i]
	}
	return nil
}

// SkipsPath reports whether an allowlist covers everything at a path.
func (s *Set) SkipsPath(at Place) bool {
	return slices.ContainsFunc(s.allowlists, func(a *allowlist) bool { return a.coversPath(at) })
}
