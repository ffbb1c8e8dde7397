package inventory

import (
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// basis is what all rows of a mount depend on, and the feed does not report.
type basis struct {
	history
	path, engine string
	inherited    engine.Labels
	restored     int64
	// These are set only for mounts that issue certificates.
	authorities string
	issuers     uint64
}

// history changes when the records of a namespace can have changed without an event.
type history struct {
	epoch uint64
	// unsealed is the latest revision at which it or a namespace above it got its keys.
	unsealed   uint64
	timeOrders string
}

// settings are those of a namespace at one revision.
type settings struct {
	revision engine.Revision
	history  history
	table    *mount.Table
	policies Policies
	// authorities describes the mounts that issue certificates, because chains cross them.
	authorities string
}

func historyOf(v *state.View) history {
	h := history{epoch: v.Revision().Epoch, timeOrders: string(v.TimeOrders())}
	for above, ok := v.Above(); ok; above, ok = v.Above() {
		h.unsealed, v = max(h.unsealed, above.RevisionOf(state.KeysPrefix+v.Namespace())), above
	}
	return h
}

func (s *Store) settingsOf(space *spaceIndex, v *state.View) (_ *settings, err error) {
	before := space.settings.Load()
	if before != nil && before.revision == v.Revision() {
		return before, nil
	}
	now := &settings{revision: v.Revision(), history: historyOf(v)}
	if now.table, err = s.mounts.Table(v); err != nil {
		return nil, err
	}
	if before != nil && before.history == now.history && before.policies.Current(v) {
		now.policies = before.policies
	} else if now.policies, err = s.Policies(v); err != nil {
		return nil, err
	}
	var authorities strings.Builder
	for _, e := range now.table.Record.Entries {
		if m := now.table.ByPath[e.Mount.Path]; m != nil && m.Authority() != nil {
			fmt.Fprintln(&authorities, e.Id, e.Mount.Path, m.Held(v.Begin(false)))
		}
	}
	now.authorities = authorities.String()
	space.settings.Store(now)
	return now, nil
}

func (all *settings) basisOf(v *state.View, m *mount.Mount, path string) basis {
	b := basis{history: all.history, path: path, engine: m.Engine.Type, inherited: m.Options.Inherited(), restored: m.Options.Restored}
	if m.Authority() != nil {
		b.authorities, b.issuers = all.authorities, v.Marks()[state.Issuers]
	}
	return b
}
