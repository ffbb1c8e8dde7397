// Package copies is the record of where secrets exist outside the cluster: the copies that a sync
// writes, and the originals of imports. Package secretsync maintains it. Rotation, break-glass
// orders and reports read it.
package copies

import (
	"crypto/sha256"
	"fmt"
	"iter"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Kind is that of a copy in the inventory, among readers and among the targets of an order.
const Kind = "copy"

// Caveat is what a report about access says of copies.
const Caveat = "A copy is readable outside the cluster: policies do not apply to it, and its reads are not audited here."

const (
	// Prefix has a CopyRecord by ID. An ID begins with a digest of the secret's key. The index has
	// the sync as Owner, the key as Description, and Gone unless the copy exists.
	Prefix = "core/copies/"
	// SyncsPrefix has a SyncRecord by name. The Description in its index says why the sync is
	// halted.
	SyncsPrefix = "core/syncs/"
)

// The states of a copy.
const (
	Current   = "current"
	Pending   = "pending"
	Blocked   = "blocked"
	Drifted   = "drifted"
	Conflict  = "conflict"
	Failed    = "failed"
	Unmanaged = "unmanaged"
)

// Record is a stored copy.
type Record struct {
	ID string
	*peerv1.CopyRecord
}

// Digest returns an ID for a list of strings.
func Digest(parts ...string) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return fmt.Sprintf("%x", sum[:12])
}

// New returns a record with the ID for the secret, place and owner of a copy.
func New(r *peerv1.CopyRecord) Record {
	return Record{Digest(r.Key) + Digest(r.Owner, r.Store, r.Location, r.Name, r.Field, r.RemoteId), r}
}

// original reports whether the ID is not one that the owner gives to the copies that it creates.
func (r Record) original() bool {
	created := New(&peerv1.CopyRecord{Key: r.Key, Owner: r.Owner, Store: r.Store, Location: r.Location, Name: r.Name, Field: r.Field})
	return r.Owner == "" || r.ID != created.ID
}

// Load returns a record whose Key is empty if there is none.
func Load(tx *state.Tx, id string) (Record, error) {
	r, err := state.Read(tx, Prefix+id, new(peerv1.CopyRecord))
	return Record{id, r}, err
}

// Save buffers the record.
func (r Record) Save(tx *state.Tx) error {
	return state.WriteIndexed(tx, Prefix+r.ID, r.CopyRecord, engine.Index{Owner: r.Sync, Description: r.Key, Gone: !r.Exists})
}

// RecordsOf returns the records of a secret, including those of copies that could not be created.
// The key is inventory.Item.Key.
func RecordsOf(tx *state.Tx, key string) (all []Record, err error) {
	for path, x := range tx.View.Scan(Prefix+Digest(key), "") {
		if x.Description != key {
			continue
		}
		r, err := Load(tx, strings.TrimPrefix(path, Prefix))
		if err != nil {
			return nil, err
		}
		all = append(all, r)
	}
	return all, nil
}

// OfSync yields the ID and the secret's key for each record of a sync, without opening it.
func OfSync(v *state.View, sync string) iter.Seq2[string, string] {
	return func(yield func(id, key string) bool) {
		for path, x := range v.Scan(Prefix, "") {
			if x.Owner == sync && !yield(strings.TrimPrefix(path, Prefix), x.Description) {
				return
			}
		}
	}
}

// Status returns the state of the copy. It stops being Current in the same commit that changes its
// secret.
func (r Record) Status(v *state.View) (status, detail string) {
	sync := v.Index(SyncsPrefix + r.Sync)
	switch {
	case sync == nil:
		return Unmanaged, "no sync updates it"
	case r.Position != v.PositionOf(r.Key) || r.State == Pending:
	case r.State == Current && r.Unsettled != 0:
		detail = "an interrupted change could still arrive, so the copy will be checked again"
	default:
		return r.State, r.Detail
	}
	if sync.Description != "" {
		return Blocked, sync.Description
	}
	return Pending, detail
}

// Place names the copy for people.
func (r Record) Place() string { return r.Name + " in " + r.Store + " " + r.Location }

// Orphans finds the records for which there is no copy, sync or secret.
func Orphans(v *state.View, _ time.Time) (found []string) {
	for path, x := range v.Scan(Prefix, "") {
		if x.Gone && x.Owner == "" && v.RevisionOf(x.Description) == 0 {
			found = append(found, path)
		}
	}
	return found
}
