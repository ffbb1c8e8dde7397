package policy

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"

	"github.com/conclave-secrets/conclave/engine"
)

// reader makes rules of the items of a text and gathers the mistakes.
type reader struct {
	policy   *Policy
	mistakes []string
}

// maxMistakes is how many mistakes are told at once.
const maxMistakes = 10

func (r *reader) mistake(line int, format string, args ...any) {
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
				r.mistake(it.line, `"environment" is there already, in line %d; write a list: ["...", "..."]`, pin.line)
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
			r.mistake(it.line, `a policy is made of rules such as path "secret/data/app" { ... }; it has no %q`, it.key)
		}
	}
	if pin != nil {
		r.pin(*pin)
	}
}

// pin makes all rules of the policy count for secrets of some environments alone. What denies goes
// on to deny for all.
func (r *reader) pin(a item) {
	environments := []string{a.value.text}
	if a.value.kind != isText {
		environments = r.texts(a)
	}
	if len(environments) == 0 || slices.Contains(environments, "") {
		r.mistake(a.line, `environment names one or more, such as "dev" or ["dev", "test"]`)
	}
	if slices.ContainsFunc(environments, func(e string) bool { return strings.Contains(e, "{{") }) {
		r.mistake(a.line, "environment takes no templates; write a policy for each environment")
	}
	for _, rule := range r.policy.Rules {
		if rule.Capabilities&Deny == 0 {
			rule.Environments = environments
		}
	}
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
		r.mistake(path.line, "the path %q has characters that cannot be seen", path.key)
	}
	var err error
	if rule.template, err = compile(path.key); err != nil {
		r.mistake(path.line, "the path %q %v", path.key, err)
	}
	limits := limits{}
	lines := map[string]int{}
	for _, a := range attributes {
		if before, twice := lines[a.key]; twice {
			r.mistake(a.line, "%q is there already, in line %d; join them", a.key, before)
		}
		lines[a.key] = a.line
		r.attribute(rule, &limits, a)
	}
	if limits.maxWrap > 0 && limits.maxWrap < limits.minWrap {
		r.mistake(path.line, "max_wrapping_ttl is less than min_wrapping_ttl")
	}
	r.stale(rule, lines["max_stale"])
	if rule.Capabilities&Deny != 0 {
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
	"control_group":                       "Conclave cannot ask others for their consent",
	"mfa_methods":                         "Conclave asks for a second factor at the login",
	"list_scan_response_keys_filter_path": "Conclave does not filter lists by rights",
}

func (r *reader) attribute(rule *Rule, l *limits, a item) {
	switch a.key {
	case "comment":
		if a.value.kind != isText {
			r.mistake(a.line, "a comment is a text in quotes")
		}
	case "capabilities":
		for _, word := range r.texts(a) {
			c := ParseCapability(word)
			if c == 0 {
				r.mistake(a.line, "there is no capability %q; there are %s", word, strings.Join(words[:], ", "))
			}
			rule.Capabilities |= c
		}
	case "policy":
		c := legacy[a.value.text]
		if c == 0 {
			r.mistake(a.line, `policy is "read", "write", "sudo" or "deny"; better use capabilities`)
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
			r.mistake(a.line, "pagination_limit is a number of names, such as 100")
		}
		l.page = n
	case "expiration":
		var err error
		if rule.Expires, err = time.Parse(time.RFC3339, a.value.text); err != nil || rule.Expires.IsZero() {
			r.mistake(a.line, "expiration is a time such as 2030-12-31T18:00:00Z")
		}
	case "environment":
		r.mistake(a.line, "environment is for a whole policy; write it beside the rules, not in one")
	case "subscribe_event_types": // limits Subscribe, which no call asks for
		r.texts(a)
	default:
		if why := refused[a.key]; why != "" {
			r.mistake(a.line, "%s is not supported: %s", a.key, why)
			return
		}
		r.mistake(a.line, "a rule has no %q", a.key)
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
			r.mistake(v.line, "%s is a list of texts", a.key)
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
				r.mistake(p.line, "%s has %q twice; join the lists", a.key, p.key)
			}
			found[name] = []expected{}
			if p.value.kind != isList {
				r.mistake(p.line, "the values of %q need a list; [] stands for every value", p.key)
			}
			for _, v := range p.value.list {
				if v.kind == isList {
					found[name] = append(found[name], expected{list: plainValues(name, r.texts(item{p.key, v.line, v}))})
					continue
				}
				found[name] = append(found[name], expected{text: plainValues(name, []string{v.text})[0]})
				if n, ok := engine.Seconds(v.text); ok && strings.ContainsFunc(v.text, unicode.IsLetter) { // calls tell durations in seconds
					found[name] = append(found[name], expected{text: strconv.FormatInt(n, 10)})
				}
				if v.kind == isObject {
					r.mistake(v.line, "the values of %q are texts, numbers, booleans or lists of them", p.key)
				}
			}
			if name == "*" && len(found[name]) > 0 {
				r.mistake(p.line, `"*" stands for all other parameters and takes no values: "*" = []`)
			}
		}
	}
	return found
}

// duration reads a number of seconds, or text such as 90s, 1h30m or 2d.
func (r *reader) duration(a item) time.Duration {
	n, ok := engine.Seconds(a.value.text)
	if !ok || n < 0 {
		r.mistake(a.line, "%s is a duration such as 90s or 1h", a.key)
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
		warn("only a * at the end of a path stands for anything; for one segment in the middle write +")
	case slices.ContainsFunc(segments, func(s string) bool { return s == "." || s == ".." || s == "" && path != "*" }):
		warn("no path has empty parts, . or .., so the rule fits nothing")
	case strings.HasSuffix(inner, "}}") && inner != path:
		warn("for the name al this fits al, alice and albert; write /* if you mean what lies below")
	case strings.HasSuffix(path, "/") && rule.Capabilities&^(List|Scan|Stale|Deny) != 0:
		warn("only lists look at a path that ends in a slash; for what lies below write * behind it")
	case rule.Capabilities == Stale:
		warn(`"stale" allows nothing by itself; add "read" or "list" to this rule`)
	}
}
