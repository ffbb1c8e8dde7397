package identity

import (
	"bytes"
	"cmp"
	"context"
	"encoding/hex"
	"iter"
	"slices"
	"sort"
	"strings"
	"uuid"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The sizes of the cluster's own IDs, and of the UUIDs that imports keep, in bytes.
const (
	ownSize  = 12
	uuidSize = 16
)

// newID returns the ID of an object that a request creates.
func newID(ctx context.Context) string {
	return cmp.Or(access.CalledBy(ctx).Kept.Take(), state.NewID())
}

// CheckKeptID rejects an ID that is not a UUID, or that an entity, group or alias has in any open
// namespace.
func (s *Store) CheckKeptID(tx *state.Tx, id string) error {
	if raw := rawOf(id); len(raw.bytes()) != uuidSize || raw.String() != id {
		return fault.New(fault.Invalid, "id must be a UUID in lowercase")
	}
	tx.Guard(EntitiesPrefix + id)
	tx.Guard(aliasIDsPrefix + id)
	for in := range tx.View.Namespaces() {
		table, err := s.Groups(in)
		if err != nil {
			return err
		}
		isAlias := in.Index(aliasIDsPrefix+id) != nil || table.find(byAliasID, id) != nil
		if Exists(in, id) || GroupExists(in, id) || isAlias {
			return fault.New(fault.AlreadyExists, "an entity, group or alias already has this ID")
		}
	}
	return nil
}

// CreateImported carries out an authorized engine.ImpliedRequest that creates an entity, group or
// alias.
func (s *Store) CreateImported(ctx context.Context, call *engine.Call, input proto.Message) (proto.Message, error) {
	switch call.Route.Pattern {
	case "entity":
		return s.writeEntity(ctx, call, input.(*conclavev1.WriteEntityRequest))
	case "group":
		return s.writeGroup(ctx, call, input.(*conclavev1.WriteGroupRequest))
	case "entity-alias":
		return s.writeAlias(ctx, call, input.(*conclavev1.WriteAliasRequest))
	}
	return s.writeGroupAlias(ctx, call, input.(*conclavev1.WriteAliasRequest))
}

// rawID is the size of an ID, followed by its bytes. The zero value is no ID.
type rawID [1 + uuidSize]byte

func rawFrom(b []byte) (raw rawID) {
	raw[0] = byte(copy(raw[1:], b))
	return raw
}

func rawOf(id string) rawID {
	b, err := hex.DecodeString(strings.ReplaceAll(id, "-", ""))
	if err != nil || len(b) != ownSize && len(b) != uuidSize {
		return rawID{}
	}
	return rawFrom(b)
}

func (r rawID) bytes() []byte { return r[1 : 1+r[0]] }

func (r rawID) String() string {
	if r[0] == uuidSize {
		return uuid.UUID(r.bytes()).String()
	}
	return hex.EncodeToString(r.bytes())
}

// listFor returns the field in which a group stores members with IDs of this size.
func (r rawID) listFor(g *peerv1.GroupRecord) *[]byte {
	if r[0] == uuidSize {
		return &g.ImportedEntities
	}
	return &g.Entities
}

func rawMembers(g *peerv1.GroupRecord) iter.Seq[rawID] {
	return func(yield func(rawID) bool) {
		for _, list := range []iter.Seq[[]byte]{slices.Chunk(g.GetEntities(), ownSize), slices.Chunk(g.GetImportedEntities(), uuidSize)} {
			for b := range list {
				if !yield(rawFrom(b)) {
					return
				}
			}
		}
	}
}

func storedMembers(g *peerv1.GroupRecord) (ids []string) {
	for raw := range rawMembers(g) {
		ids = append(ids, raw.String())
	}
	slices.Sort(ids)
	return ids
}

func storeMembers(g *peerv1.GroupRecord, ids []string) {
	g.Entities, g.ImportedEntities = nil, nil
	for _, id := range access.Sorted(ids) {
		raw := rawOf(id)
		list := raw.listFor(g)
		*list = append(*list, raw.bytes()...)
	}
}

func sameMembers(a, b *peerv1.GroupRecord) bool {
	return bytes.Equal(a.GetEntities(), b.GetEntities()) && bytes.Equal(a.GetImportedEntities(), b.GetImportedEntities())
}

func (g *group) size() int { return len(g.Entities)/ownSize + len(g.ImportedEntities)/uuidSize }

// has reports whether an entity is a member of the group itself.
func (g *group) has(raw rawID) bool {
	list, id := *raw.listFor(g.GroupRecord), raw.bytes()
	if len(id) == 0 {
		return false
	}
	_, found := sort.Find(len(list)/len(id), func(i int) int { return bytes.Compare(id, list[i*len(id):][:len(id)]) })
	return found
}
