package snapshot

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// mount brings back the mounts of a namespace with what lies in them.
func (b *bringing) mount(ctx context.Context, from *state.View, path string) error {
	table, err := state.Read(from.Begin(false), mount.TablePath, new(peerv1.MountTable))
	if err != nil {
		return err
	}
	var known []*peerv1.MountTable_Entry
	for _, e := range table.Entries {
		switch {
		case isMethod(e) && b.out.Own:
		case b.engineOf(e) == nil:
			b.leave(path+e.Mount.Path, "this version has no mounts of the type "+e.Mount.Type)
		default:
			known = append(known, e)
		}
	}
	anew := map[string]bool{}
	switch {
	case !b.out.Own:
		for _, e := range known {
			anew[e.Id] = true
		}
		if !b.request.Verify {
			err = b.change(ctx, path, func(tx *state.Tx) error {
				return state.Write(tx, mount.TablePath, &peerv1.MountTable{Entries: known}, 0)
			})
		}
	default:
		known, anew, err = b.remount(ctx, path, known)
	}
	if err != nil {
		return err
	}
	b.out.Mounts += uint64(len(anew))
	for _, e := range known {
		if anew[e.Id] {
			err = b.copy(ctx, from, path, e.Id+"/", b.engineOf(e).Records)
		} else {
			err = b.compare(ctx, from, path, e.Id+"/")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (b *bringing) engineOf(e *peerv1.MountTable_Entry) *engine.Engine {
	if isMethod(e) {
		return b.mounts.Methods[e.Mount.Type]
	}
	return b.mounts.Engines[e.Mount.Type]
}

// remount gives a namespace the mounts back that are gone, and those that are there the settings
// that they had. It returns those whose records count, and which of them were gone.
func (b *bringing) remount(ctx context.Context, path string, old []*peerv1.MountTable_Entry) (kept []*peerv1.MountTable_Entry, anew map[string]bool, err error) {
	now, err := b.at(path)
	if err != nil {
		return nil, nil, err
	}
	left := b.out.Left
	plan := func(tx *state.Tx) error {
		table, err := state.Read(tx, mount.TablePath, new(peerv1.MountTable))
		if err != nil {
			return err
		}
		before := proto.CloneOf(table)
		kept, anew, b.out.Left = nil, map[string]bool{}, left
		for _, e := range old {
			i := slices.IndexFunc(table.Entries, func(x *peerv1.MountTable_Entry) bool { return x.Id == e.Id })
			switch {
			case i >= 0 && b.engineOf(e).Effects != nil:
				b.leave(path+e.Mount.Path, "its accounts at other systems go by its present settings")
				continue
			case i >= 0:
				was := proto.CloneOf(e.Mount)
				was.Path = table.Entries[i].Mount.Path // policies of today speak of it
				// Of the types before and after an upgrade, only the later one reads the records of
				// both.
				if present := b.engineOf(table.Entries[i]); present != nil && present.Reads(was.Type) {
					was.Type = table.Entries[i].Mount.Type
				}
				table.Entries[i].Mount = was
			case b.taken(tx, table, e.Mount.Path):
				b.leave(path+e.Mount.Path, "another mount or namespace is there now; move it and restore again, or bring single secrets back with 'conclave kv restore'")
				continue
			default:
				anew[e.Id], table.Entries = true, append(table.Entries, e)
			}
			kept = append(kept, e)
		}
		if proto.Equal(before, table) {
			return nil
		}
		slices.SortFunc(table.Entries, func(a, b *peerv1.MountTable_Entry) int { return strings.Compare(a.Mount.Path, b.Mount.Path) })
		return state.Write(tx, mount.TablePath, table, 0)
	}
	if b.request.Verify {
		err = plan(now.Begin(false))
	} else {
		err = b.change(ctx, path, plan)
	}
	return kept, anew, err
}

// taken reports whether a path lies in a mount or namespace, or around one.
func (b *bringing) taken(tx *state.Tx, table *peerv1.MountTable, path string) bool {
	meet := func(other string) bool {
		return strings.HasPrefix(path+"/", other+"/") || strings.HasPrefix(other+"/", path+"/")
	}
	for at := range tx.View.Scan(state.NamespacesPrefix, "") {
		if meet(strings.TrimPrefix(at, state.NamespacesPrefix)) {
			return true
		}
	}
	return slices.ContainsFunc(table.Entries, func(e *peerv1.MountTable_Entry) bool { return meet(e.Mount.Path) })
}
