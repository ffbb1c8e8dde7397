package secretsync

import (
	"strings"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// copiesPath is copies.Prefix as the inventory sees it.
var copiesPath = strings.TrimPrefix(copies.Prefix, "core/")

func (s *Store) credentials() *engine.Credentials {
	return &engine.Credentials{
		Kinds:     []string{copies.Kind},
		Scan:      engine.NamesBelow(copiesPath),
		Get:       s.entry,
		Describes: func(string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: "copies"} },
		Drill:     engine.Drill{None: "a drill writes to no other store"},
	}
}

// entry describes a copy, which has the labels of its secret.
func (s *Store) entry(call *engine.Call) (*engine.Entry, error) {
	id, ok := strings.CutPrefix(call.Path, copiesPath)
	if !ok {
		return nil, nil
	}
	tx := state.Whole(call.Tx)
	r, err := copies.Load(tx, id)
	if err != nil || !r.Exists {
		return nil, err
	}
	e := &engine.Entry{Kind: copies.Kind, Made: engine.UnixTime(r.Written), Version: r.Version, Holder: r.Place()}
	mountID, name, _ := strings.Cut(r.Key, "/")
	if path := s.Mounts.PathOf(tx.View, mountID+"/"); path != "" {
		e.Parent = "/" + path + "/" + name
		e.Inherited, err = mount.LabelsOf(tx.View, s.Mounts.ByPrefix(tx.View, mountID+"/"), name)
	}
	return e, err
}
