package cutoff

import (
	"iter"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

const (
	// AccessPath, with the id of an order, is where tokens for emergency access are created.
	AccessPath = "sys/breakglass/access/"
	// ReadsPrefix has what these have read, as ORDER/~NAMESPACE/RECORD in the root namespace.
	ReadsPrefix = "core/breakglass/reads/"
)

// accessOf is the order that has given a caller emergency access, "" for other callers.
func accessOf(c *access.Caller) string {
	if c == nil {
		return ""
	}
	if id, ok := strings.CutPrefix(c.Token.GetPath(), AccessPath); ok {
		return id
	}
	return ""
}

// NoteRead buffers that a caller with emergency access reads a secret for the first time, and
// reports whether it has done so. The read is then committed before it is answered: the record of
// readers may lose some, and these secrets have to be rotated.
func NoteRead(tx *state.Tx, c *access.Caller, subjects []mount.Subject) (noted bool) {
	id := accessOf(c)
	if id == "" || !slices.ContainsFunc(subjects, revealsStored) {
		return false
	}
	for _, s := range subjects { // the destination of a move has the value too
		if root, path := tx.Root(), ReadsPrefix+id+"/~"+s.View.Namespace()+"/"+s.Mount.Prefix+s.Name; root.RevisionOf(path) == 0 {
			tx.In(root).Put(path, new(engine.Record))
			noted = true
		}
	}
	return noted
}

// revealsStored is false for leased credentials, which end with the token.
func revealsStored(s mount.Subject) bool {
	return s.Action.Has(impact.Reveal) && s.View.RevisionOf(s.Mount.Prefix+s.Name) != 0
}

// Reads yields the secrets that were read by the emergency access of an order.
func Reads(root *state.View, id string) iter.Seq[state.Key] {
	return func(yield func(state.Key) bool) {
		prefix := ReadsPrefix + id + "/~"
		for path := range root.Scan(prefix, "") {
			namespace, record, _ := strings.Cut(path[len(prefix):], "/")
			if !yield(state.Key{Namespace: namespace, Path: record}) {
				return
			}
		}
	}
}
