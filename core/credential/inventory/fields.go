package inventory

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"maps"
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// The mark of a KV secret has a keyed digest of each secret value. It lasts while any field has one
// of these values, whatever the field's name or declaration. See
// docs/internals/design/secrets.md#age-of-fields.

// maxDigests keeps the marks for one page of an order's targets within one transaction.
const maxDigests = 512

const digestSize = 16

func tracksFields(r *peerv1.CompromiseRecord) bool { return len(r.GetKey()) > 0 }

func digestOf(r *peerv1.CompromiseRecord, value []byte) string {
	mac := hmac.New(sha256.New, r.Key)
	mac.Write(value)
	return string(mac.Sum(nil)[:digestSize])
}

// fields returns nothing for a credential that is not a KV secret.
func (item *Item) fields(tx *state.Tx, now time.Time) ([]engine.Field, error) {
	read := guard.Bookkeeping.Readers(item.source.Credentials).Fields
	if item.Leased || read == nil {
		return nil, nil
	}
	fields, err := read(item.source.call(tx, now, item.Name))
	return withEmbeddedKeys(fields), err
}

// fieldsAt fails with NotFound if the version is not stored.
func (item *Item) fieldsAt(tx *state.Tx, now time.Time, version uint32) ([]engine.Field, error) {
	if version == item.Version {
		return item.fields(tx, now)
	}
	read := guard.Bookkeeping.Readers(item.source.Credentials).FieldsAt
	if read == nil {
		return nil, engine.ErrNoSecret
	}
	fields, err := read(item.source.call(tx, now, item.Name), version)
	return withEmbeddedKeys(fields), err
}

func withEmbeddedKeys(fields []engine.Field) []engine.Field {
	for i, f := range fields {
		var keys [][]byte
		for _, value := range slices.Concat(f.Secret, f.Public) {
			keys = append(keys, KeysIn(value)...)
		}
		fields[i].Public = append(keys, f.Public...)
	}
	return fields
}

// CountSecrets returns how many values in a KV secret could grant access.
func (item *Item) CountSecrets(tx *state.Tx, now time.Time) (n int, err error) {
	fields, err := item.fields(tx, now)
	for _, f := range fields {
		n += len(f.Secret)
	}
	return n, err
}

func leakedFields(r *peerv1.CompromiseRecord, fields []engine.Field) (names []string) {
	marked := make(map[string]bool, len(r.Digests))
	for _, d := range r.Digests {
		marked[string(d)] = true
	}
	isMarked := func(value []byte) bool { return marked[digestOf(r, value)] }
	for _, f := range fields {
		if slices.ContainsFunc(f.Secret, isMarked) || slices.ContainsFunc(f.Public, isMarked) {
			names = append(names, f.Name)
		}
	}
	return names
}

func secretsIn(fields []engine.Field) (values [][]byte) {
	for _, f := range fields {
		values = append(values, f.Secret...)
	}
	return values
}

func digestsOf(r *peerv1.CompromiseRecord, values [][]byte) map[string]bool {
	all := make(map[string]bool, len(values))
	for _, value := range values {
		all[digestOf(r, value)] = true
	}
	return all
}

// addDigests adds values to a mark. If it is full, the oldest digests that no field has make room.
func addDigests(r *peerv1.CompromiseRecord, values [][]byte, fields []engine.Field, undoable bool) {
	if len(r.Key) == 0 {
		r.Key = make([]byte, sha256.Size)
		_, _ = rand.Read(r.Key)
	}
	if values = withTokens(values); !undoable {
		removeDigests(r, values)
	}
	added, needed := digestsOf(r, values), digestsOf(r, values)
	for _, f := range fields {
		maps.Copy(needed, digestsOf(r, slices.Concat(f.Secret, f.Public)))
	}
	var current, former [][]byte
	for _, d := range r.Digests {
		if delete(added, string(d)); needed[string(d)] {
			current = append(current, d)
		} else {
			former = append(former, d)
		}
	}
	for d := range added {
		if current = append(current, []byte(d)); undoable {
			r.Undoable = append(r.Undoable, []byte(d))
		}
	}
	r.Overflow, r.Digests = r.Overflow || len(current) > maxDigests, append(current, former...)
	if len(r.Digests) > maxDigests {
		r.Digests = r.Digests[:maxDigests]
		r.Undoable = slices.DeleteFunc(r.Undoable, func(d []byte) bool {
			return !slices.ContainsFunc(r.Digests, func(kept []byte) bool { return hmac.Equal(d, kept) })
		})
	}
}

func removeDigests(r *peerv1.CompromiseRecord, values [][]byte) {
	removed := digestsOf(r, values)
	isRemoved := func(d []byte) bool { return removed[string(d)] }
	r.Digests, r.Undoable = slices.DeleteFunc(r.Digests, isRemoved), slices.DeleteFunc(r.Undoable, isRemoved)
}
