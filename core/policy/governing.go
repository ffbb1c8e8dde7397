package policy

import (
	"reflect"
	"slices"
)

// Governing returns the rules that decide a question together: those with the most specific path
// that matches. The result must not be altered.
func (a *ACL) Governing(q *Question) []*Rule {
	if p, _ := a.find(q, 0); p != nil {
		return p.rules
	}
	return nil
}

// SameRules reports whether two lists of rules differ only in their line numbers.
func SameRules(a, b []*Rule) bool {
	return slices.EqualFunc(a, b, func(x, y *Rule) bool {
		moved := *x
		moved.Line = y.Line
		return x == y || reflect.DeepEqual(&moved, y)
	})
}
