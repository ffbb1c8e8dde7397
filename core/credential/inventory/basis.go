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
	held         bool
	// These are set only for mounts that issue X.509 certificates.
	authorities, issuers string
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
	// authorities describes the mounts that issue X.509 certificates, because chains cross them.
	// Issuers has the revisions of their issuers at issuersMark, which other mounts move too.
	authorities, issuers string
	issuersMark          uint64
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
	now := &settings{revision: v.Revision(), history: historyOf(v), issuersMark: v.Marks()[state.Issuers]}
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
		if m := now.table.ByPath[e.Mount.Path]; m != nil && m.Options.Siblings != nil {
			fmt.Fprintln(&authorities, e.Id, e.Mount.Path, m.Held(v.Begin(false)))
		}
	}
	now.authorities = authorities.String()
	if before != nil && before.history == now.history && before.authorities == now.authorities && before.issuersMark == now.issuersMark {
		now.issuers = before.issuers
	} else {
		now.issuers = issuersOf(v, now.table)
	}
	space.settings.Store(now)
	return now, nil
}

func issuersOf(v *state.View, table *mount.Table) string {
	var revisions strings.Builder
	for _, e := range table.Record.Entries {
		if m := table.ByPath[e.Mount.Path]; m != nil && m.Options.Siblings != nil {
			fmt.Fprintln(&revisions, v.RevisionOf(m.Prefix+engine.IssuerCatalog))
			for record := range v.Scan(m.Prefix+engine.IssuerPrefix, "") {
				fmt.Fprint(&revisions, v.RevisionOf(record), " ")
			}
		}
	}
	return revisions.String()
}

func (all *settings) basisOf(v *state.View, m *mount.Mount, path string) basis {
	b := basis{history: all.history, path: path, engine: m.Engine.Type, inherited: m.Options.Inherited(), restored: m.Options.Restored}
	b.held = m.Authority() != nil && m.Held(v.Begin(false))
	if m.Options.Siblings != nil {
		b.authorities, b.issuers = all.authorities, all.issuers
	}
	return b
}
