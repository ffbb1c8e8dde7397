package variables

import (
	"bytes"
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Copy is a field that has a value that was searched for.
type Copy struct {
	reference.Place
	Item *inventory.Item
	// Field is empty for raw bytes and static roles.
	Field string
	// Values are those of the field that match, or that contain a match.
	Values [][]byte
	// Guessable says that the values can be equal by chance.
	Guessable bool
	// isInside says that no value is equal, and one only contains a match.
	isInside bool
}

// Copies returns every field whose current value has one of the given values, in the KV secrets and
// static roles that the caller can read. It opens all of them, and guards none.
func (q *Query) Copies(ctx context.Context, values [][]byte) ([]Copy, error) {
	if len(values) == 0 {
		return nil, nil
	}
	if q.Sieve.covers(values) {
		return q.search(ctx, Matching(values), q.Sieve)
	}
	sieve := sieveOf(values)
	return q.search(ctx, sieve.matches, sieve)
}

// Matcher reports whether a value is one that is searched for.
type Matcher func(value []byte) bool

// Matching accepts the values, and the tokens in them.
func Matching(values [][]byte) Matcher {
	wanted := map[[fingerprint.Size]byte]bool{}
	for _, value := range withTokens(values) {
		wanted[fingerprint.Digest(value)] = true
	}
	return func(value []byte) bool { return wanted[fingerprint.Digest(value)] }
}

func withTokens(values [][]byte) [][]byte {
	all := slices.Clone(values)
	for _, value := range values {
		if token := tokenIn(value); token != nil {
			all = append(all, token)
		}
	}
	return all
}

// keysInside returns the generated words in a credential that is one line of text, such as JSON or
// a list. Each can be the real credential, and outlast an edit of the text. The lines of a file are
// omitted, because unrelated keys have the same header.
func keysInside(credential []byte) [][]byte {
	if bytes.Contains(credential, []byte("\n")) && !json.Valid(credential) {
		return nil
	}
	return inventory.KeysIn(credential)
}

// tokenIn returns the generated word that ends a webhook URL or "Bearer TOKEN", or nil.
func tokenIn(value []byte) []byte {
	if !bytes.Contains(value, []byte("://")) && bytes.Count(value, []byte(" ")) != 1 {
		return nil
	}
	last := value[bytes.LastIndexAny(value, " /=")+1:]
	if !fingerprint.IsUnguessable(last) || len(reference.InText(&conclavev1.Reference{Parts: []*conclavev1.ReferencePart{{Text: string(last)}}}, "")) == 0 {
		return nil
	}
	return last
}

// Search is Copies with any comparison. With an error, it returns what it has found.
func (q *Query) Search(ctx context.Context, wanted Matcher) ([]Copy, error) {
	return q.search(ctx, wanted, &Sieve{matches: wanted})
}

func (q *Query) search(ctx context.Context, wanted Matcher, sieve *Sieve) (all []Copy, failed error) {
	v := q.Tx.View
	table, err := q.Mounts.Table(v)
	if err != nil {
		return nil, err
	}
	for _, at := range slices.Sorted(maps.Keys(table.ByPath)) {
		m := table.ByPath[at]
		if !isSearched(m) {
			continue
		}
		for name := range m.Engine.Credentials.Scan(v.Begin(false).Below(m.Prefix), "") {
			if err := ctx.Err(); err != nil {
				return all, fault.From(err)
			}
			secret := secretAt{at, m, name}
			if p, readable := secret.place(); readable && q.maySearch(p) && q.skim(secret, sieve).Found {
				found, err := q.searchIn(p, m, name, wanted)
				if all = append(all, found...); err != nil {
					failed = fault.Wrap(err, fault.KindOf(err), "%s: %s", p, fault.From(err).Msg)
				}
			}
		}
	}
	return all, failed
}

// maySearch is MayRead for an existing secret. The searches of one query share the decisions.
func (q *Query) maySearch(p reference.Place) bool {
	may, known := q.searchable[p]
	if !known && !q.exempt {
		if q.searchable == nil {
			q.searchable = map[reference.Place]bool{}
		}
		may = q.MayRead(p) == nil
		q.searchable[p] = may
	}
	return may || q.exempt
}

func isSearched(m *mount.Mount) bool {
	return inventory.IsKV(m) || inventory.Indexed(m) && slices.Contains(m.Engine.Credentials.Kinds, engine.KindStaticAccount)
}

// PlaceIn sets Static for every secret that is read without "data/".
func PlaceIn(at string, m *mount.Mount, name string) (_ reference.Place, readable bool) {
	route := m.Engine.Revealing()
	if route == nil || m.Engine.Type == "kv" {
		return reference.Place{Mount: at, Path: name}, route != nil
	}
	rest, readable := strings.CutPrefix(name, route.Reveals.Record)
	return reference.Place{Mount: at, Path: route.Path(rest), Static: true}, readable
}

func (q *Query) searchIn(p reference.Place, m *mount.Mount, name string, wanted Matcher) (all []Copy, err error) {
	fields, err := q.FieldsOf(m, name)
	var item *inventory.Item
	for _, f := range fields {
		c := Copy{Place: p, Field: f.Name, Guessable: true}
		if c.match(slices.Concat(f.Secret, f.Public), wanted); len(c.Values) == 0 {
			continue
		}
		if item == nil {
			if item, err = q.Inventory.FindKey(q.Tx.View.Begin(false), q.Now, m.Prefix+name); item == nil || item.Deleted || err != nil {
				return nil, err
			}
		}
		c.Item = item
		all = append(all, c)
	}
	return all, err
}

// match looks inside a value, as findings do, only if no value is equal.
func (c *Copy) match(values [][]byte, wanted Matcher) {
	compare := func(value, part []byte) {
		if wanted(part) {
			c.Values, c.Guessable = append(c.Values, value), c.Guessable && !inventory.IsDistinctive(part)
		}
	}
	for _, value := range values {
		compare(value, value)
	}
	if len(c.Values) > 0 {
		return
	}
	c.isInside = true
	for _, value := range values {
		if !bytes.ContainsAny(value, " \n=:<@,;\"'") {
			continue
		}
		for _, p := range fingerprint.Parts(value) {
			compare(value, p.Value)
		}
		if token := tokenIn(value); token != nil {
			compare(value, token)
		}
		for _, key := range inventory.KeysIn(value) {
			compare(key, key)
		}
	}
}

// FieldsOf returns the current values of a KV secret or static account, and nothing for other
// credentials. It authorizes nothing.
func (q *Query) FieldsOf(m *mount.Mount, name string) ([]engine.Field, error) {
	if !isSearched(m) {
		return nil, nil
	}
	read, call := guard.Bookkeeping.Readers(m.Engine.Credentials), m.Call(q.Tx.View.Begin(false), q.Now)
	switch call.Path = name; {
	case read.Fields != nil:
		return read.Fields(call)
	case read.Held == nil:
		return nil, nil
	}
	held, err := read.Held(call)
	var f engine.Field
	for _, h := range held {
		if h.Current {
			f.Secret = append(f.Secret, h.Data)
		}
	}
	return []engine.Field{f}, err
}
