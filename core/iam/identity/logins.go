package identity

import (
	"maps"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// warnOfLogins tells the writer of an entity without aliases that its name is somebody's login
// name. The write does not affect that person.
func (s *Store) warnOfLogins(call *engine.Call, e *peerv1.EntityRecord) error {
	v := state.Whole(call.Tx).View
	table, err := s.mounts.Table(v)
	if err != nil || len(e.Aliases) > 0 {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(table.ByPath)) {
		m := table.ByPath[path]
		if !m.Method {
			continue
		}
		id, err := ByAlias(v.Begin(false), m, e.Name)
		if err != nil {
			return err
		}
		if id != "" || e.Disabled && HasUser(v, m, e.Name) {
			login := strings.TrimPrefix(path, mount.Auth) + ":" + e.Name
			call.Warn("This entity has no alias, so it does not affect the login %s. To disable that person, run '%s'", login, advice.Command("access offboard %s", login))
		}
	}
	return nil
}

// HasUser reports whether an auth method stores a user with a name.
func HasUser(v *state.View, m *mount.Mount, name string) bool {
	name, err := aliasName(m.Engine, name)
	return err == nil && m.Engine.Auth.UserNames && m.Engine.Auth.Roles != nil && v.Index(m.Prefix+m.Engine.Auth.Roles.Prefix+name) != nil
}
