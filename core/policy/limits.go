package policy

import (
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// limits is what a rule demands of the calls that it allows.
type limits struct {
	// required, allowed and denied name parameters in lower case. "*" in the maps stands for every
	// name that is not there.
	required        []string
	allowed, denied map[string][]expected
	// minWrap and maxWrap bound how long a wrapped answer lives; 0 is no bound.
	minWrap, maxWrap time.Duration
	// page bounds how many names a list gives at once; 0 is no bound.
	page int
	// factors are those of the control_group.
	factors []*Factor
}

// expected is a value that a parameter may or may not have: a text, or a list as a whole.
type expected struct {
	text string
	list []string
}

// plainValues are the one form of a parameter's values. Names of policies are the same in any case.
func plainValues(name string, values []string) []string {
	all := make([]string, len(values))
	for i, v := range values {
		if all[i] = v; strings.HasSuffix(name, "policies") {
			all[i] = strings.ToLower(v)
		}
	}
	return all
}

func (l *limits) onParameters() bool { return len(l.required)+len(l.allowed)+len(l.denied) > 0 }

func (l *limits) any() bool {
	return l.onParameters() || l.minWrap+l.maxWrap > 0 || l.page > 0 || len(l.factors) > 0
}

// terms are the limits of all rules with one path. Each of them counts, but what one allows is
// allowed.
type terms []*limits

// lowest returns the lowest of the bounds, or 0 when there is none.
func lowest[T int | time.Duration](t terms, bound func(*limits) T) (low T) {
	for _, l := range t {
		if b := bound(l); b > 0 && (low == 0 || b < low) {
			low = b
		}
	}
	return low
}

func (t terms) wrapping() (least, most time.Duration) {
	return lowest(t, func(l *limits) time.Duration { return l.minWrap }), lowest(t, func(l *limits) time.Duration { return l.maxWrap })
}

// judge leaves d as it is when the terms are kept.
func (t terms) judge(q *Question, d *Decision) {
	least, most := t.wrapping()
	tooLong := most > 0 && (q.WrapTTL > most || q.WrapTTL == 0)
	if tooLong || q.WrapTTL < least {
		d.Reason = WrappingTTL
		return
	}
	if q.Capability&inputs != 0 && slices.ContainsFunc(t, (*limits).onParameters) {
		var given []engine.Parameter
		if q.Parameters != nil {
			given = q.Parameters()
		}
		t.parameters(given, d)
	}
	if q.Capability&lists != 0 {
		t.page(q.Limit, d)
	}
}

func (t terms) page(asked int, d *Decision) {
	d.Limit = lowest(t, func(l *limits) int { return l.page })
	switch {
	case d.Limit == 0:
	case asked > d.Limit:
		d.Reason = PageLimit
	case asked <= 0 && slices.ContainsFunc(t, func(l *limits) bool { return slices.Contains(l.required, "limit") }):
		d.Reason, d.Parameter = ParameterMissing, "limit"
	}
}

// parameters evaluates each item of a batch like a single request.
func (t terms) parameters(given []engine.Parameter, d *Decision) {
	items := [][]engine.Parameter{nil}
	for _, p := range given {
		if p.Items != nil {
			items = p.Items
		}
	}
	for _, item := range items {
		if name := t.missing(given, item); name != "" {
			d.Reason, d.Parameter = ParameterMissing, name
			return
		}
	}
	for _, p := range slices.Concat(given, slices.Concat(items...)) {
		switch {
		case t.deny(p):
			d.Reason, d.Parameter = ParameterDenied, p.Names[0]
			return
		case !t.allow(p):
			d.Reason, d.Parameter = ParameterNotAllowed, p.Names[0]
			return
		}
	}
}

// missing returns a required parameter that neither a request nor its item supplies, or "".
func (t terms) missing(given, item []engine.Parameter) string {
	for _, l := range t {
		for _, name := range l.required {
			supplies := func(p engine.Parameter) bool { return !p.Unused && slices.Contains(p.Names, name) }
			if !slices.ContainsFunc(given, supplies) && !slices.ContainsFunc(item, supplies) {
				return name
			}
		}
	}
	return ""
}

func (t terms) deny(p engine.Parameter) bool {
	return slices.ContainsFunc(t, func(l *limits) bool {
		_, all := l.denied["*"]
		_, replaced := l.denied[p.Replaces] // whatever the values: it could stand for any
		return all || p.Replaces != "" && replaced || slices.ContainsFunc(p.Names, func(name string) bool {
			want, named := l.denied[name]
			return named && (len(want) == 0 || has(want, plainValues(name, p.Values)))
		})
	})
}

func (t terms) allow(p engine.Parameter) bool {
	limited, others, named, whatever := false, false, "", false
	var want []expected
	for _, l := range t {
		_, rest := l.allowed["*"]
		limited = limited || len(l.allowed) > 0
		others = others || rest
		for _, name := range p.Names {
			if some, here := l.allowed[name]; here {
				named, want = name, append(want, some...)
				whatever = whatever || len(some) == 0
			}
		}
	}
	if named != "" {
		return whatever || covers(want, plainValues(named, p.Values))
	}
	if p.Replaces != "" && !t.allow(engine.Parameter{Names: []string{p.Replaces}}) {
		return false // only some values of that are allowed
	}
	return others || !limited
}

// has reports whether one of the values is expected, or the list as a whole.
func has(want []expected, values []string) bool {
	return whole(want, values) || slices.ContainsFunc(values, func(v string) bool {
		return fits(want, v) || slices.ContainsFunc(elements(v), func(e string) bool { return fits(want, e) })
	})
}

// covers reports whether all values are expected, or the list as a whole. An empty list is no value
// that is allowed.
func covers(want []expected, values []string) bool {
	return whole(want, values) || len(values) > 0 && !slices.ContainsFunc(values, func(v string) bool {
		return !fits(want, v) && slices.ContainsFunc(elements(v), func(e string) bool { return !fits(want, e) })
	})
}

// elements returns what is between the commas of a text, because many parameters take a list in
// that form.
func elements(v string) []string {
	es := strings.Split(v, ",")
	for i := range es {
		es[i] = strings.TrimSpace(es[i])
	}
	return es
}

func whole(want []expected, values []string) bool {
	return slices.ContainsFunc(want, func(e expected) bool { return e.list != nil && slices.Equal(e.list, values) })
}

// fits reports whether the value is one that is expected. A * stands for anything at the beginning
// or end.
func fits(want []expected, v string) bool {
	return slices.ContainsFunc(want, func(e expected) bool {
		text, begins := strings.CutPrefix(e.text, "*")
		text, ends := strings.CutSuffix(text, "*")
		switch {
		case e.list != nil:
			return false
		case begins && ends:
			return strings.Contains(v, text)
		case begins:
			return strings.HasSuffix(v, text)
		case ends:
			return strings.HasPrefix(v, text)
		}
		return v == text
	})
}
