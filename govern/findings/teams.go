package findings

import (
	"context"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
)

// permitSource authorizes a change of a source. Without HasSudo, a caller could otherwise become
// the owner of any source. The admins of a team's environment manage the sources named TEAM_ENV_*
// that they own. For them, it returns the team and the ID of their group.
func permitSource(ctx context.Context, call *engine.Call) (team, group string, err error) {
	if HasSudo(ctx, call.Now) {
		return "", "", nil
	}
	tx, c, parts := state.Whole(call.Tx), access.CallerOf(ctx), strings.SplitN(call.Path, "_", 3)
	if _, exists := teams.Find(tx.View, parts[0]); !exists || len(parts) < 3 || c.Entity == nil || c.Namespace != tx.View.Namespace() {
		return "", "", errSudo
	}
	r, err := loadSource(tx, call.Path)
	if err != nil {
		return "", "", err
	}
	for _, g := range c.Entity.Subject.Groups {
		isAdmin := g.Name == teams.RoleName(parts[0], parts[1], teams.Admin) && !slices.Contains(c.Entity.Excluded, g.Name)
		if isAdmin && (r.Source == nil || r.Source.OwnerId == g.ID) {
			return parts[0], g.ID, nil
		}
	}
	return "", "", errSudo
}
