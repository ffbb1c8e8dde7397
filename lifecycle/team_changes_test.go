package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// hasRoles compares a member's roles, each as "ENVIRONMENT ROLE [SERVICE] [TIME LEFT]".
func (c teamCaller) hasRoles(name string, want ...string) {
	c.Helper()
	var got []string
	for _, m := range c.Must(engine.Read, "sys/teams/web", new(conclavev1.TeamRequest)).(*conclavev1.Team).Members {
		role := strings.TrimSpace(m.Environment + " " + m.Role + " " + m.Service)
		if m.Expires != nil {
			role += " " + m.Expires.AsTime().Sub(c.Node.Clock).Round(time.Minute).String()
		}
		if m.Name == "staff:"+name {
			got = append(got, role)
		}
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		c.Errorf("%s has the roles %q, want %q", name, got, want)
	}
}

// A request without environments gave the role in production too.
func TestRoleRequiresItsEnvironments(t *testing.T) {
	t.Parallel()
	_, lead := setUpTeams(t, nil)
	for _, rest := range []string{``, `, "environments": []`, `, "environments": ""`} {
		lead.rejects(add, `{"member": "ann", "role": "viewer"`+rest+`}`, "environment")
		lead.rejects(addLimited, `{"member": "ann", "role": "viewer", "ttl_seconds": 60`+rest+`}`, "environment")
	}
	lead.hasRoles("ann")
}

// A change of role replaced a limited role with a permanent one for all services.
func TestChangeOfRoleKeepsLimits(t *testing.T) {
	t.Parallel()
	operator, lead := setUpTeams(t, nil)
	const carl = `{"member": "carl", "environments": "dev", "role": `
	lead.write("sys/services/web/orders", `{}`)
	lead.write(addLimited, carl+`"developer", "service": "orders", "ttl_seconds": 3600}`)
	for _, role := range []string{"viewer", "viewer", "developer"} {
		lead.write(add, carl+`"`+role+`"}`)
		lead.hasRoles("carl", "dev "+role+" orders 1h0m0s")
	}
	lead.write("sys/teams/web/dev/add", `{"member": "carl", "role": "viewer"}`)
	operator.login(`{"name": "carl"}`).reads()

	lead.rejects(add, carl+`"admin"}`, "drop a limit")
	lead.rejects("sys/teams/web/dev/members/carl", `{"role": "viewer"}`, "drop a limit")
	operator.rejects("sys/teams/web", `{"admins": ["carl"]}`, "drop a limit")
	lead.hasRoles("carl", "dev viewer orders 1h0m0s")

	operator.Node.Clock = operator.Node.Clock.Add(time.Hour)
	operator.rejects(add, carl+`"viewer"}`, "drop a limit")
	operator.write(remove, `{"member": "carl"}`)
	operator.write(add, carl+`"viewer"}`)
	operator.hasRoles("carl", "dev viewer")
}

// A contractor's second environment had no limits.
func TestFurtherEnvironmentNeedsLimits(t *testing.T) {
	t.Parallel()
	_, lead := setUpTeams(t, nil)
	const carl = `{"member": "carl", "role": "developer", "environments": `
	lead.write(addLimited, carl+`"dev", "ttl_seconds": 3600}`)
	for _, environments := range []string{`"prod"}`, `"dev,prod"}`} {
		lead.rejects(add, carl+environments, "has only limited roles")
	}
	lead.hasRoles("carl", "dev developer 1h0m0s")
	lead.write(addLimited, carl+`"prod", "ttl_seconds": 3600}`)
	lead.write(add, carl+`"dev,prod"}`)
	lead.hasRoles("carl", "dev developer 1h0m0s", "prod developer 1h0m0s")

	const ann = `{"member": "ann", "role": "developer", "environments": "dev"`
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "dev"}`)
	lead.write(addLimited, ann+`, "ttl_seconds": 3600}`)
	lead.write(add, `{"member": "ann", "role": "viewer", "environments": "prod"}`)
}

// A developer who was changed to a viewer with an expiry stayed a developer.
func TestLimitedRoleReplacesAWiderOne(t *testing.T) {
	t.Parallel()
	_, lead := setUpTeams(t, nil)
	lead.write("sys/services/web/orders", `{}`)
	const hour, orders = `, "ttl_seconds": 3600`, `, "service": "orders"`
	for i, x := range []struct {
		before, beforeLimits, after, afterLimits string
		want                                     []string
	}{
		{"developer", "", "viewer", hour, []string{"dev viewer 1h0m0s"}},
		{"developer", "", "developer", hour, []string{"dev developer 1h0m0s"}},
		{"admin", "", "viewer", orders, []string{"dev viewer orders"}},
		{"developer", hour, "viewer", orders + hour, []string{"dev viewer orders 1h0m0s"}},
		{"viewer", "", "developer", hour, []string{"dev developer 1h0m0s", "dev viewer"}},
	} {
		name, route := fmt.Sprint("p", i), add
		if x.beforeLimits != "" {
			route = addLimited
		}
		const request = `{"member": %q, "environments": "dev", "role": %q%s}`
		lead.write(route, fmt.Sprintf(request, name, x.before, x.beforeLimits))
		lead.write(addLimited, fmt.Sprintf(request, name, x.after, x.afterLimits))
		lead.hasRoles(name, x.want...)
	}
}
