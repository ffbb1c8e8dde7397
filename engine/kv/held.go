package kv

import (
	"errors"
	"maps"
	"slices"

	"github.com/conclave-secrets/conclave/engine"
)

// held returns every version that is not destroyed, drafts, and the pending value of a rotation. A
// deleted newest version is still the current one, because nothing has replaced it.
func held(call *engine.Call) (all []engine.Held, err error) {
	e, err := open(call)
	if errors.Is(err, engine.ErrNoSecret) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	for i := len(e.versions) - 1; i >= 0; i-- {
		if e.versions[i].kind == none {
			continue
		}
		value, err := e.valueAt(i)
		if err != nil {
			return nil, err
		}
		all = append(all, engine.Held{Data: value.Data, Version: e.number(i), Current: i == len(e.versions)-1})
	}
	drafts, err := e.loadDrafts()
	if err != nil {
		return nil, err
	}
	for _, id := range slices.Sorted(maps.Keys(drafts)) {
		_, data := contentOf(drafts[id])
		all = append(all, engine.Held{Data: data, Current: true})
	}
	var next secret
	if there, err := loadPending(call, &next); err != nil || !there {
		return all, err
	}
	return append(all, engine.Held{Data: next.value, Current: true}), nil
}
