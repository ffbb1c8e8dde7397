package policy

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/conclave-secrets/conclave/internal/span"
)

// reader makes rules of the items of a text and gathers the mistakes.
type reader struct {
	policy   *Policy
	mistakes []string
	// firstLine is the line of the first mistake.
	firstLine int
}

// maxMistakes is how many mistakes are told at once.
const maxMistakes = 10

func (r *reader) mistake(line int, format string, args ...any) {
	r.firstLine = cmp.Or(r.firstLine, line)
	switch n := len(r.mistakes); {
	case n < maxMistakes:
		r.mistakes = append(r.mistakes, fmt.Sprintf("line %d: "+format, append([]any{line}, args...)...))
	case n == maxMistakes:
		r.mistakes = append(r.mistakes, "and more")
	}
}

func (r *reader) read(items []item) {
	var pin *item
	for _, it := range items {
		switch it.key {
		case "name": // has never had a meaning
		case "environment":
			if pin != nil {
				r.mistake(it.line, `"environment" is already set in line %d; use a list: ["...", "..."]`, pin.line)
			}
			pin = &it
		case "path":
			for _, paths := range r.objects(it) {
				for _, path := range paths.items {
					for _, rule := range r.objects(path) {
						r.rule(path, rule.items)
					}
				}
			}
		default:
			r.mistake(it.line, `a policy consists of rules such as path "secret/data/app" { ... }; unknown key %q`, it.key)
		}
	}
	if pin != nil {
		r.pin(*pin)
	}
}

// pin makes all rules of the policy count for secrets of some environments alone. What denies goes
// on to deny for all.
func (r *reader) pin(a item) {
	if r.policy.pinsRules {
		r.mistake(a.line, "set environment either for the whole policy or in its rules, not both")
	}
	environments := r.environments(a)
	for _, rule := range r.policy.Rules {
		if rule.Capabilities&Deny == 0 {
			rule.Environments = environments
		}
	}
}

func (r *reader) environments(a item) []string {
	environments := []string{a.value.text}
	if a.value.kind != isText {
		environments = r.texts(a)
	}
	if len(environments) == 0 || slices.Contains(environments, "") {
		r.mistake(a.line, `environment must be a name or a list of names, such as "dev" or ["dev", "test"]`)
	}
	if slices.ContainsFunc(environments, func(e string) bool { return strings.Contains(e, "{{") }) {
		r.mistake(a.line, "environment does not support templates; write a policy for each environment")
	}
	return environments
}

// objects returns the one object that the value is, or those of a list, as which some tools write a
// block in JSON.
func (r *reader) objects(it item) []value {
	objects := it.value.list
	if it.value.kind != isList {
		objects = []value{it.value}
	}
	if len(objects) == 0 || slices.ContainsFunc(objects, func(o value) bool { return o.kind != isObject }) {
		r.mistake(it.line, "%q needs a block: { ... }", it.key)
		return nil
	}
	return objects
}

func (r *reader) rule(path item, attributes []item) {
	rule := &Rule{Policy: r.policy.Name, Line: path.line, Path: path.key}
	if len(path.key) > maxPath {
		r.mistake(path.line, "the path is longer than %d bytes", maxPath)
	}
	if strings.ContainsFunc(path.key, func(c rune) bool { return !unicode.IsPrint(c) }) {
		r.mistake(path.line, "the path %q contains invisible characters", path.key)
	}
	var err error
	if rule.template, err = compile(path.key); err != nil {
		r.mistake(path.line, "the path %q %v", path.key, err)
	}
	limits := limits{}
	lines := map[string]int{}
	for _, a := range attributes {
		if before, twice := lines[a.key]; twice {
			r.mistake(a.line, "%q is already set in line %d; merge the two", a.key, before)
		}
		lines[a.key] = a.line
		r.attribute(rule, &limits, a)
	}
	if i := slices.IndexFunc(attributes, func(a item) bool { return a.key == "control_group" }); i >= 0 {
		limits.factors = r.controlGroup(rule, attributes[i])
	}
	if limits.maxWrap > 0 && limits.maxWrap < limits.minWrap {
		r.mistake(path.line, "max_wrapping_ttl is less than min_wrapping_ttl")
	}
	r.stale(rule, lines["max_stale"])
	if rule.Capabilities&Deny != 0 {
		if rule.Environments != nil {
			r.mistake(lines["environment"], "deny applies to all environments; remove environment from this rule")
		}
		rule.Capabilities, rule.MaxStale = Deny, 0
	} else if limits.any() {
		rule.limits = &limits
	}
	r.policy.Rules = append(r.policy.Rules, rule)
	r.advise(rule)
}

// legacy is what the words of the attribute policy stand for, which is older than capabilities.
var legacy = map[string]Capability{
	"deny":  Deny,
	"read":  Read | List,
	"write": Create | Read | Update | Delete | List,
	"sudo":  Create | Read | Update | Delete | List | Sudo,
}

// refused are attributes of others that would make a rule stricter. To pass over them would allow
// more than the policy says.
var refused = map[string]string{
	"mfa_methods":                         "Conclave checks the second factor at login",
	"list_scan_response_keys_filter_path": "Conclave does not filter lists by permission",
}

func (r *reader) attribute(rule *Rule, l *limits, a item) {
	switch a.key {
	case "control_group": // read last, because it refers to the capabilities
	case "comment":
		if a.value.kind != isText {
			r.mistake(a.line, "comment must be a quoted string")
		}
	case "capabilities":
		for _, word := range r.texts(a) {
			c := ParseCapability(word)
			if c == 0 {
				r.mistake(a.line, "unknown capability %q; valid capabilities: %s", word, strings.Join(words[:], ", "))
			}
			rule.Capabilities |= c
		}
	case "policy":
		c := legacy[a.value.text]
		if c == 0 {
			r.mistake(a.line, `policy must be "read", "write", "sudo" or "deny"; prefer capabilities`)
		}
		rule.Capabilities |= c
	case "required_parameters":
		for _, name := range r.texts(a) {
			l.required = append(l.required, strings.ToLower(name))
		}
	case "allowed_parameters":
		l.allowed = r.parameters(a)
	case "denied_parameters":
		l.denied = r.parameters(a)
	case "min_wrapping_ttl":
		l.minWrap = r.duration(a)
	case "max_wrapping_ttl":
		l.maxWrap = r.duration(a)
	case "max_stale":
		rule.MaxStale = r.duration(a)
	case "pagination_limit":
		n, err := strconv.Atoi(a.value.text)
		if err != nil || n < 0 {
			r.mistake(a.line, "pagination_limit must be a number, such as 100")
		}
		l.page = n
	case "expiration":
		var err error
		if rule.Expires, err = time.Parse(time.RFC3339, a.value.text); err != nil || rule.Expires.IsZero() {
			r.mistake(a.line, "expiration must be a time such as 2030-12-31T18:00:00Z")
		}
	case "environment":
		rule.Environments, r.policy.pinsRules = r.environments(a), true
	case "subscribe_event_types": // limits Subscribe, which no call asks for
		r.texts(a)
	default:
		if why := refused[a.key]; why != "" {
			r.mistake(a.line, "%s is not supported: %s", a.key, why)
			return
		}
		r.mistake(a.line, "unknown key %q in a rule", a.key)
	}
}

// texts returns the texts of a list.
func (r *reader) texts(a item) []string {
	if a.value.kind != isList {
		r.mistake(a.line, `%s needs a list: ["...", "..."]`, a.key)
		return nil
	}
	var texts []string
	for _, v := range a.value.list {
		if v.kind != isText && v.kind != isNumber {
			r.mistake(v.line, "%s must be a list of strings", a.key)
			return nil
		}
		texts = append(texts, v.text)
	}
	return texts
}

// parameters returns the lists of values by the names of the parameters.
func (r *reader) parameters(a item) map[string][]expected {
	found := map[string][]expected{}
	for _, o := range r.objects(a) {
		for _, p := range o.items {
			name := strings.ToLower(p.key)
			if _, twice := found[name]; twice {
				r.mistake(p.line, "%s has %q twice; merge the lists", a.key, p.key)
			}
			found[name] = []expected{}
			if p.value.kind != isList {
				r.mistake(p.line, "the values of %q must be a list; [] matches every value", p.key)
			}
			for _, v := range p.value.list {
				if v.kind == isList {
					found[name] = append(found[name], expected{list: plainValues(name, r.texts(item{p.key, v.line, v}))})
					continue
				}
				found[name] = append(found[name], expected{text: plainValues(name, []string{v.text})[0]})
				if n, ok := span.Seconds(v.text); ok && strings.ContainsFunc(v.text, unicode.IsLetter) { // calls tell durations in seconds
					found[name] = append(found[name], expected{text: strconv.FormatInt(n, 10)})
				}
				if v.kind == isObject {
					r.mistake(v.line, "the values of %q must be strings, numbers, booleans or lists of these", p.key)
				}
			}
			if name == "*" && len(found[name]) > 0 {
				r.mistake(p.line, `"*" matches all other parameters and accepts no values: "*" = []`)
			}
		}
	}
	return found
}

// duration reads a number of seconds, or text such as 90s, 1h30m or 2d.
func (r *reader) duration(a item) time.Duration {
	n, ok := span.Seconds(a.value.text)
	if !ok || n < 0 {
		r.mistake(a.line, "%s must be a duration such as 90s or 1h", a.key)
	}
	return time.Duration(min(n, int64(math.MaxInt64/time.Second))) * time.Second
}

// advise warns of what beginners stumble over.
func (r *reader) advise(rule *Rule) {
	warn := func(text string) { r.policy.Warnings = append(r.policy.Warnings, Warning{rule.Line, text}) }
	path := strings.TrimPrefix(rule.Path, "/")
	inner := strings.TrimSuffix(path, "*")
	segments := strings.Split(strings.TrimSuffix(inner, "/"), "/")
	switch {
	case strings.Contains(inner, "*"):
		warn("* is a wildcard only at the end of a path; use + to match one segment in the middle")
	case slices.ContainsFunc(segments, func(s string) bool { return s == "." || s == ".." || s == "" && path != "*" }):
		warn("paths never contain empty, . or .. segments, so the rule matches nothing")
	case strings.HasSuffix(inner, "}}") && inner != path:
		warn("for the name al this matches al, alice and albert; use /* to match only the paths below it")
	case strings.HasSuffix(path, "/") && rule.Capabilities&^(List|Scan|Stale|Deny) != 0:
		warn("a path that ends in a slash applies only to list requests; append * to match the paths below it")
	case rule.Capabilities == Stale:
		warn(`"stale" allows nothing by itself; add "read" or "list" to this rule`)
	}
}
