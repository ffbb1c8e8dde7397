package operator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// approverWarnings reports break-glass settings that name too few people. Servers up to 0.3.0 count
// certificates, so the CLI must count for them, before the upgrade changes the rule.
func approverWarnings(ctx context.Context, cluster *client.Client) []string {
	r, err := cluster.BreakGlass().Readiness(ctx)
	if errors.Is(err, client.ErrNotFound) || err == nil && r.Settings == nil { // release 0.1.0 has no orders
		return nil
	}
	people := r.GetPeople()
	if err == nil && r.People == nil {
		people, err = countPeople(ctx, cluster, r)
	}
	if err != nil {
		return []string{fmt.Sprintf("the break-glass approvers were not checked: %v", err)}
	}
	needed := r.Settings.Threshold
	for _, rule := range r.Settings.Rules {
		needed = max(needed, rule.Threshold)
	}
	if people >= needed {
		return nil
	}
	return []string{fmt.Sprintf("break-glass orders need %d different people, but only %d can approve. "+
		"Releases after 0.3.0 count certificates with the same entity or name once, and let any operator name new approvers "+
		"while there are fewer people than the threshold. Add approvers with 'conclave breakglass setup'.", needed, people)}
}

func countPeople(ctx context.Context, cluster *client.Client, r *conclavev1.BreakGlassReadiness) (people uint32, err error) {
	list, err := cluster.Sys().ListCertificates(ctx, new(conclavev1.ListCertificatesRequest))
	if err != nil {
		return 0, err
	}
	var taken []string
	for _, a := range r.Settings.Approvers {
		all := slices.DeleteFunc(slices.Clone(list.Certificates), func(c *conclavev1.Certificate) bool {
			return c.Name != a.Name || c.Expires.AsTime().Before(time.Now())
		})
		if len(all) == 0 || slices.Contains(r.Unable, a.Name) {
			continue
		}
		// The list does not say which certificate renews which.
		i := max(slices.IndexFunc(all, func(c *conclavev1.Certificate) bool { return c.Serial == a.Serial }), 0)
		names, err := namesOfHolder(ctx, cluster, all[i])
		if err != nil {
			return 0, err
		}
		if len(names) > 0 && !slices.ContainsFunc(names, func(name string) bool { return slices.Contains(taken, name) }) {
			people, taken = people+1, append(taken, names...)
		}
	}
	return people, nil
}

// namesOfHolder returns the lowercase names of a certificate and its entity, or none if the entity
// is disabled or gone.
func namesOfHolder(ctx context.Context, cluster *client.Client, c *conclavev1.Certificate) ([]string, error) {
	names := []string{strings.ToLower(c.Name)}
	if c.EntityId == "" {
		return names, nil
	}
	output, err := cluster.Call(ctx, "read", "identity/entity/id/"+c.EntityId, nil)
	if errors.Is(err, client.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var entity struct {
		Name     string
		Disabled bool
		Aliases  []struct{ Name string }
	}
	if err := json.Unmarshal(output, &entity); err != nil || entity.Disabled {
		return nil, err
	}
	for _, alias := range entity.Aliases {
		names = append(names, strings.ToLower(alias.Name))
	}
	return append(names, strings.ToLower(entity.Name)), nil
}
