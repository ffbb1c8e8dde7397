package identity

import (
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Identity providers do not always spell a name in one way, and people can have some of them change
// the spelling. So whoever is disabled stays out in every spelling of their name.
//
// An email address is one person's in any spelling. Of other names, providers may have given "Ann"
// and "ann" to two people, who must not get each other's rights: each has an entity of their own.
// Names that an auth method calls case-sensitive count exactly as they are written.

var errDisabledSpelling = fault.New(fault.Denied,
	"a disabled entity has this name in another spelling; an operator can enable or delete it, see 'conclave list identity/entity/name'")

// namesake is an entity that an auth method knows by another spelling of a name.
type namesake struct {
	id       string
	revision uint64
	disabled bool
	name     string
}

// namesakes returns the entities that have a name of an auth method in other spellings.
func namesakes(tx *state.Tx, accessor, name string) (all []namesake, err error) {
	for _, path := range tx.View.Spellings(aliasesPrefix + accessor + "/" + name) {
		id, err := referred(tx, path)
		if err != nil {
			return nil, err
		}
		record, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
		if err != nil {
			return nil, err
		}
		if a := aliasOf(record, accessor); a != nil && !a.CaseSensitive && aliasesPrefix+accessor+"/"+a.Name == path {
			all = append(all, namesake{id, tx.View.RevisionOf(EntitiesPrefix + id), record.Disabled, a.Name})
		}
	}
	return all, nil
}

// allNamesakes returns those of an entity, by any of its names.
func allNamesakes(tx *state.Tx, r *peerv1.EntityRecord) (all []namesake, err error) {
	for _, a := range r.Aliases {
		if a.CaseSensitive {
			continue
		}
		found, err := namesakes(tx, a.Accessor, a.Name)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	return all, nil
}

func isDisabled(n namesake) bool { return n.disabled }

// warn tells who reads an entity of a namesake.
func (n namesake) warn(call *engine.Call, id string) {
	effect := ""
	if n.disabled {
		effect = ", and is disabled, which applies to both"
	}
	call.Warn("The entity %s may be the same person as %s: its alias %q differs only in spelling%s. Merge them with 'conclave write identity/entity/merge'", n.id, id, n.name, effect)
}

// ownerOf returns the entity that an auth method knows by a name, "" when there is none. Others are
// the namesakes. An address is found in small and capital letters; more is not taken for the same,
// since whoever chooses their address could else choose somebody's entity.
func ownerOf(tx *state.Tx, accessor, name string, others []namesake) (string, error) {
	id, err := referred(tx, aliasesPrefix+accessor+"/"+name)
	if err != nil || id != "" || !engine.IsAddress(name) {
		return id, err
	}
	for _, n := range others {
		if engine.EqualASCII(n.name, name) {
			return n.id, nil
		}
	}
	return "", nil
}

// spellingsPrefix holds a record for a moment when an address gets its alias.
const spellingsPrefix = "core/spellings/"

// claimSpellings makes the commit fail if another spelling of an address gets an alias meanwhile.
func claimSpellings(tx *state.Tx, now int64, accessor, name string) error {
	if !engine.IsAddress(name) {
		return nil
	}
	path := spellingsPrefix + accessor + "/" + engine.NameKey(name)
	_, _, err := tx.Get(path)
	tx.Put(path, &engine.Record{Index: engine.Index{Expires: now + 60}})
	return err
}

// ByAlias finds the entity that an auth method knows by a name, "" when there is none.
func ByAlias(tx *state.Tx, m *mount.Mount, name string) (string, error) {
	name, invalid := aliasName(m.Engine, name)
	if invalid != nil {
		return "", nil
	}
	others, err := namesakes(tx, m.Accessor, name)
	if err != nil {
		return "", err
	}
	return ownerOf(tx, m.Accessor, name, others)
}
