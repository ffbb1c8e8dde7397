package team

import (
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// loss is what the removal of an environment destroys and stops. What the caller cannot list is
// named as such, and does not prevent the removal.
type loss struct {
	destroyed, users            lines
	variables, previews, others uint32
	// hasUnnamed says that some variables are hidden, or are only in earlier versions.
	hasUnnamed bool
}

func lossOf(c *cobra.Command, environment string, plan *conclavev1.TeamEnvironmentChange) (*loss, error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	l := new(loss)
	for _, name := range slices.Sorted(slices.Values(plan.Secrets)) {
		switch parts := strings.Split(name, "/"); {
		case len(parts) == 4 && parts[3] == reference.Config:
			l.addVariables(c, cluster, project.Selection{Service: path.Join(parts[:2]...), Environment: environment})
		case len(parts) == 5 && parts[3] == reference.Previews:
			l.previews++
			l.destroyed.add("the preview %s of %s (%s)", parts[4], path.Join(parts[:2]...), environment)
		default:
			l.others++
			l.destroyed.add("the stored secret %s of %s", path.Base(name), path.Join(parts[:min(2, len(parts))]...))
		}
	}
	if !cli.HasYes(c) { // only the question has them
		for _, service := range plan.Services {
			l.addUsers(c, cluster, service, environment)
		}
	}
	return l, nil
}

func (l *loss) addVariables(c *cobra.Command, cluster *client.Client, s project.Selection) {
	stored, err := s.Describe(c.Context(), cluster)
	names := reference.Described(stored, nil, nil).From(reference.FromService)
	l.variables, l.hasUnnamed = l.variables+uint32(len(names)), l.hasUnnamed || len(names) == 0
	switch {
	case err != nil || stored.Unknown != "":
		l.destroyed.add("%s: variables that could not be listed", s)
	case len(names) == 0:
		l.destroyed.add("%s: only earlier versions", s)
	default:
		l.destroyed.add("%s: %s", s, commas(names))
	}
}

func (l *loss) addUsers(c *cobra.Command, cluster *client.Client, service, environment string) {
	var users []string
	app, tokens := service+"/"+environment, new(conclavev1.ServiceTokens)
	if rollout, err := cluster.App(app).Rollout(c.Context()); err != nil {
		users = append(users, "programs that could not be listed")
	} else if rollout.Total > 0 {
		users = append(users, count(rollout.Total, "program")+" that may be running")
	}
	if cli.Request(c.Context(), cluster, "read", "sys/apps/"+app+"/tokens", new(conclavev1.AppRequest), tokens) != nil {
		users = append(users, "service tokens that could not be listed")
	}
	for _, t := range tokens.Tokens {
		users = append(users, "the service token "+t.Name)
	}
	if users != nil {
		l.users.add("%s: %s", service, commas(users))
	}
}

// String counts what is destroyed.
func (l *loss) String() string {
	var all []string
	if l.previews > 0 {
		all = append(all, count(l.previews, "preview"))
	}
	if l.others > 0 {
		all = append(all, count(l.others, "stored secret"))
	}
	if l.hasUnnamed {
		all = append(all, "earlier or hidden variables")
	}
	if l.variables > 0 || all == nil {
		all = slices.Insert(all, 0, count(l.variables, "variable"))
	}
	return strings.Join(all, " and ")
}
