package lostwrites

import (
	"context"
	"fmt"
	"path"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// markLeaked marks the present value of a variable. The log has no values, so that can be an older
// one than the one that leaked.
func (c *change) markLeaked(ctx context.Context, app, name string) (string, error) {
	variable, scope := fmt.Sprintf("%s in %s (%s)", name, path.Dir(app), path.Base(app)), advice.ForApp(app)
	_, err := c.send(ctx, engine.Write, c.Path, map[string]any{"names": []string{name}})
	if fault.Is(err, fault.NotFound) {
		return fmt.Sprintf("the leak mark of %s was lost, and so was the variable: if another one has its value, run '%s'", variable, scope.Command("env leaked NAME")), nil
	}
	return fmt.Sprintf("repeated: %s is marked as leaked: replace it with '%s', or if the stored value is not the one that leaked, run '%s'",
		variable, scope.Command("env set %s", name), scope.Command("env leaked %s --undo --reason TEXT", name)), err
}

func (c *change) nameEvent() string {
	switch f := c.Fields; c.Path {
	case withdrawal.Compromised, withdrawal.Rotated:
		return c.aboutSecret(f["path"], f["namespace_id"])
	case withdrawal.OrderActivated:
		return fmt.Sprintf("the break-glass order of the incident %s (%s) was lost, and is not in force: propose it again", f["incident"], f["detail"])
	case withdrawal.GrantRemoved:
		return qualified(&conclavev1.SnapshotChange{Namespace: f["namespace"]},
			fmt.Sprintf("the access review %s removed the grant of %s (%s), which was lost, and is not repeated: remove it again", f["review"], f["holder"], f["through"]))
	}
	return c.name()
}

// aboutSecret takes the ID of a namespace, which is all that the event has of it.
func (c *change) aboutSecret(secret, id string) string {
	namespace, app := "with the ID "+id, ""
	_ = domain.Read(c.Host, func(root *state.View) error { // the ID is the fallback
		if in, open := root.In(id); open {
			namespace, _ = in.Path()
			_, name := c.Mounts.Of(in, secret)
			if owner, isConfig := strings.CutSuffix(name, "/config"); isConfig && in.Index(teams.AppsPrefix+owner) != nil {
				app = owner
			}
		}
		return nil
	})
	note := secret + " was marked as compromised by a lost write, so its leaked value can be current again: run '"
	switch {
	case c.Path == withdrawal.Rotated:
		note = fmt.Sprintf("a rotation of %s was lost, so its target may reject the stored value: take it from a snapshot after the rotation's end with 'conclave kv restore --from FILE', "+
			"or run '%s'; a team's schedule first needs the credential reset at its issuer, as '%s' explains",
			secret, advice.Command("rotation now %s", secret), advice.Command("rotation why %s", secret))
	case app != "": // "rotation now" would mark all of its credentials, and rotate none
		note += advice.ForApp(app).Command("env leaked NAME") + "' for each variable that has leaked"
	default:
		note += advice.Command("rotation now %s --compromised", secret) + "'"
	}
	return qualified(&conclavev1.SnapshotChange{Namespace: namespace}, note)
}
