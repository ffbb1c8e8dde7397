package kv

import (
	"bytes"
	"cmp"
	"encoding/json"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// A pending value belongs to a rotation in progress, which only a new cluster takes over.
var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreSecret, "*"),
	engine.Declare(engine.RestoreWithSecret, engine.Private+"*/#", destroyedPath("*"), draftsPath("*")),
	engine.Declare(engine.RestoreNever, engine.Private+"*"+purgeSuffix),
	engine.Declare(engine.RestoreWithMount, configPath, upgradedPath),
	engine.Declare(engine.RestoreWithCluster, pendingPath("*")),
)

// destroyedPath is the record whose Index.Version is the newest destroyed version that has left the
// history of a secret. Without it, a few writes would let a restore undo the destruction.
func destroyedPath(path string) string { return engine.Private + path + "/destroyed" }

// noteDestroyed records that the destroyed version n is pruned, unless n is 0. A newer one can have
// been pruned before it.
func (e *edit) noteDestroyed(n uint32) error {
	if n == 0 || e.index.Purge {
		return nil
	}
	r, ok, err := e.call.Tx.Get(destroyedPath(e.call.Path))
	if err == nil && (!ok || r.Index.Version < n) {
		e.call.Tx.Put(destroyedPath(e.call.Path), &engine.Record{Index: engine.Index{Version: n}})
	}
	return err
}

func restorer() *engine.Restorer {
	return &engine.Restorer{Parts: partsOf, Pending: pendingPath, Compare: compareSaved, Admit: admitSaved, Apply: applySaved, Request: requestFor}
}

func partsOf(path string, saved *engine.Record) ([]string, error) {
	if isPlain(saved.Value) {
		return nil, nil
	}
	var s secret
	if err := s.decode(saved.Value); err != nil {
		return nil, err
	}
	versions, err := s.versions(saved.Index.Version)
	parts := []string{destroyedPath(path)}
	if len(s.staging) > 0 {
		parts = append(parts, draftsPath(path))
	}
	for _, v := range versions {
		if v.kind != none && v.number != saved.Index.Version {
			parts = append(parts, versionPath(path, v.number))
		}
	}
	return parts, err
}

// beginRestore opens the secret and its saved form.
func beginRestore(call *engine.Call, saved *engine.Record) (*edit, *secret, error) {
	s := new(secret)
	if err := s.open(call.Tx, saved.Value); err != nil {
		return nil, nil, err
	}
	e, err := begin(call)
	return e, s, err
}

func compareSaved(call *engine.Call, saved *engine.Record) (d engine.Difference, err error) {
	e, s, err := beginRestore(call, saved)
	if err != nil {
		return d, err
	}
	d.Empty = s.newest.kind == none || s.newest.gone(call.Now)
	d.Deleted = e.newest.kind == none || e.newest.gone(call.Now)
	d.Same = !d.Deleted && e.newest.kind == s.newest.kind && bytes.Equal(e.value, s.value) && bytes.Equal(e.references, s.references)
	if d.Empty || d.Same {
		return d, nil
	}
	if e.index.Purge != saved.Index.Purge {
		return d, fault.New(fault.Precondition, "a preview and an ordinary secret cannot replace each other; remove the present one first")
	}
	d.Replaces = e.newest.kind != none && e.kept() == 1
	if d.Destroyed, err = e.destroyed(s, saved.Index.Version); err != nil {
		return d, err
	}
	if _, d.Rotated, err = call.Tx.Get(pendingPath(call.Path)); err != nil {
		return d, err
	}
	for i, v := range e.versions {
		d.Rotated = d.Rotated || (v.writer == rotationWriter || v.writer == exposure.WorkerWriter) && (e.number(i) > saved.Index.Version || e.created != s.created)
	}
	if d.Rewired, err = e.isRewired(s, saved.Index.Version); err != nil {
		return d, err
	}
	if err := e.classify(s.newest.kind, s.value, false); err != nil {
		return d, err
	}
	if len(e.versions) >= MaxVersions && e.versions[0].kind != none {
		return d, errFullHistory
	}
	return d, nil
}

// isRewired compares references. The app has lost its grant for a removed target. A schedule moves
// a password or a username behind a reference before it changes it, and so can a shared set.
func (e *edit) isRewired(saved *secret, n uint32) (bool, error) {
	before, _, err := loadReferences(saved.references)
	now, _, nowErr := loadReferences(e.references)
	if err = cmp.Or(err, nowErr); err != nil || !e.isLive(e.newest) {
		return false, err
	}
	var literals map[string]json.RawMessage
	_ = json.Unmarshal(saved.value, &literals) // a binary value has none
	type use struct{ name, target, field string }
	names, uses, targets := map[string]bool{}, map[use]bool{}, map[string]bool{}
	for _, r := range before {
		names[r.Name] = true
	}
	for name, p := range reference.Others(before) {
		uses[use{name, reference.APIPath(p), p.Field}] = true
	}
	for name, p := range reference.Others(now) {
		replacesSaved := literals[name] != nil || names[name] || reference.IsSetName(name)
		if replacesSaved && !uses[use{name, reference.APIPath(p), p.Field}] {
			return true, nil
		}
		targets[reference.APIPath(p)] = true
	}
	if e.created != saved.created || n > e.index.Version { // after a purge, only the snapshot has the references
		return false, nil
	}
	for _, p := range reference.Others(before) {
		if !targets[reference.APIPath(p)] {
			return true, nil
		}
	}
	return false, nil
}

var errFullHistory = fault.New(fault.Exhausted, "its history is full, so a new version would remove the oldest one; destroy that version first")

// destroyed reports whether version n of a saved secret was destroyed, or may have been.
func (e *edit) destroyed(s *secret, n uint32) (bool, error) {
	if e.created != s.created || n > e.index.Version { // another secret has taken its path
		return false, nil
	}
	if i, kept := position(e.versions, n); kept {
		return e.versions[i].kind == none, nil
	}
	r, ok, err := e.call.Tx.Get(destroyedPath(e.call.Path))
	return ok && n <= r.Index.Version, err
}

// applySaved lets a full history grow past max_versions until the next write, so that a restore
// removes no version below the limit of MaxVersions.
func applySaved(call *engine.Call, saved *engine.Record) error {
	e, s, err := beginRestore(call, saved)
	if err != nil {
		return err
	}
	if err := e.classify(s.newest.kind, s.value, false); err != nil {
		return err
	}
	e.nextReferences, e.writesPreview = &s.references, true
	setting := e.maxVersions
	e.maxVersions = MaxVersions
	if err := e.add(s.newest.kind, s.value); err != nil {
		return err
	}
	e.maxVersions = setting
	e.save()
	return nil
}

func requestFor(call *engine.Call, saved *engine.Record, exists bool) (string, proto.Message, error) {
	var s secret
	if err := s.open(call.Tx, saved.Value); err != nil {
		return "", nil, err
	}
	in := &conclavev1.PutRequest{Path: call.Path, Value: valueIn(s.newest.kind == object, s.value)}
	if !exists && saved.Index.Environment != "" {
		in.Metadata = &conclavev1.Metadata{Environment: &saved.Index.Environment}
	}
	return "data/" + call.Path, in, nil
}
