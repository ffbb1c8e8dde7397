package state

import (
	"iter"
	"strings"

	"github.com/conclave-secrets/conclave/engine"
)

// Allowance is a subject that a transaction may write. Package guard decides and verifies that.
type Allowance struct {
	Namespace string
	// Prefix is that of a mount's records, or NamespacesPrefix. Name is inside it.
	Prefix, Name string
	// Tree includes the names below Name.
	Tree bool
}

// Allow notes an allowance.
func (t *Tx) Allow(a Allowance) { t.allowed = append(t.allowed, a) }

// AllowAll notes that the transaction needs no allowances.
func (t *Tx) AllowAll() { t.exempt = true }

// Allowed returns what Allow and AllowAll have noted.
func (t *Tx) Allowed() (some []Allowance, all bool) { return t.allowed, t.exempt }

// Written yields the buffered records of all namespaces in order. A deleted record is nil.
func (t *Tx) Written() iter.Seq2[Key, *engine.Record] {
	return func(yield func(Key, *engine.Record) bool) {
		for _, whole := range t.order {
			key := Key{Path: whole}
			if tail, inChild := strings.CutPrefix(whole, "~"); inChild {
				key.Namespace, key.Path, _ = strings.Cut(tail, "/")
				if h := t.View.homes[key.Namespace]; h != nil {
					key.Path = strings.TrimPrefix(whole, h.prefix)
				}
			}
			if !yield(key, t.writes[whole]) {
				return
			}
		}
	}
}
