package identity

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	// CleanupPrefix has a conclavev1.EntityCleanup by the accessor of its auth method.
	CleanupPrefix = "core/entity-cleanup/"
	// usePrecision, in seconds, keeps logins from writing their entity more than once a day.
	usePrecision = 24 * 60 * 60
	// longestToken bounds a token whose TTL neither its role nor its auth method sets.
	longestToken = 32 * 24 * time.Hour
)

// usedUntil returns how long a login keeps its entity in use, or 0 if nobody needs to know. A batch
// token has no record that would keep the entity.
func usedUntil(v *state.View, now time.Time, m *mount.Mount, l *engine.Login) int64 {
	if v.Index(CleanupPrefix+m.Accessor) == nil {
		return 0
	}
	if l.Batch || strings.HasSuffix(m.Config.GetTokenType(), "batch") {
		now = now.Add(cmp.Or(l.TTL, longestToken))
	}
	return now.Unix()
}

// Disposable reports whether a login created the entity, and the next login would create its equal.
func (e *Entity) Disposable() bool {
	if len(e.Aliases) != 1 {
		return false
	}
	a := e.Aliases[0]
	return len(e.ID) == 2*ownSize && len(a.Id) == 2*ownSize && // mentions of imported IDs are not searched for
		e.Name == "entity_"+e.ID && !e.Disabled && a.Heard != 0 &&
		len(e.Metadata)+len(e.Policies)+len(e.Merged)+len(a.CustomMetadata)+len(a.Creators) == 0 &&
		!slices.ContainsFunc(e.groups[:e.direct], func(g *group) bool { return !g.External })
}

// IsPartOfEntity reports whether a record is an entity, or only leads to one.
func IsPartOfEntity(path string) bool {
	return slices.ContainsFunc([]string{EntitiesPrefix, entityNamesPrefix, aliasesPrefix, aliasIDsPrefix}, func(prefix string) bool {
		return strings.HasPrefix(path, prefix)
	})
}
