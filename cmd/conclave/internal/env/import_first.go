package env

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// offersInit reports whether an import can ask for a service, and create it.
func offersInit(c *cobra.Command) bool {
	return cli.MayAsk(c) && len(project.FlagEnvironments(c)) < 2 && !slices.ContainsFunc([]string{"dry-run", "propose", "preview"}, c.Flags().Changed)
}

// initAndImport is "env init" and "env import" in a checkout without a project file.
func initAndImport(c *cobra.Command, file string) error {
	in, err := readImport(c, file) // first, so that a bad file creates nothing
	if err != nil {
		return err
	}
	if err := askForService(c); err != nil {
		return err
	}
	t, err := connect(c, project.ToWrite)
	if err != nil {
		return err
	}
	t.announceWrite()
	if existing, err := t.cluster.Service(c.Context(), t.Service); err == nil { // initialize reports other errors
		t.environments = project.Environments(existing)
	}
	if err := t.checkFileName(file); err != nil {
		return err
	}
	done, err := t.initialize(new(conclavev1.CreateServiceRequest))
	if err != nil {
		return err
	}
	if len(done.Created) > 0 {
		t.summary = func(out *conclavev1.VariableChanges) string {
			return fmt.Sprintf("Created %s, and added %s to %s. Commit %s.", t.Service, cli.Plural(len(out.Added), "variable"), t.Environment, project.FileName)
		}
	}
	if err = t.describe(); err == nil {
		if t.stored.Version > 0 { // the import can change variables, too
			t.summary = nil
		}
		err = t.change(in)
	}
	if err != nil || t.summary == nil {
		c.PrintErrln(done.text)
	}
	return err
}

// askForService sets --service. A name without an owner gets the suggested owner.
func askForService(c *cobra.Command) error {
	dir, err := project.WorkingDir()
	if err != nil {
		return err
	}
	teams, err := cli.CallRoute(c, "read", "sys/teams", nil, new(conclavev1.ListTeamsResponse))
	if err != nil && !errors.Is(err, client.ErrDenied) {
		return err
	}
	owner, name := suggestOwner(teams.Teams), suggestName(dir)
	if owner == "" && strings.HasPrefix(cli.ContextName(c), cli.DevContext) {
		owner = "demo"
	}
	prompt := fmt.Sprintf("Service [%s/%s]: ", cli.Printable(owner), name)
	if owner == "" {
		prompt = fmt.Sprintf("Service, as TEAM/%s: ", name)
	}
	answer, err := cli.AskLine(c, prompt)
	if err != nil || answer == "" && owner == "" {
		return project.ErrNoFile
	}
	if owner != "" && !strings.Contains(answer, "/") {
		answer = owner + "/" + cmp.Or(answer, name)
	}
	return c.Flags().Set("service", answer)
}

// suggestOwner returns the caller's only team, or else the only one that the caller administers.
// The owner decides who can read the values, so it never guesses among several.
func suggestOwner(teams []*conclavev1.Team) string {
	if len(teams) > 1 {
		teams = slices.DeleteFunc(teams, func(team *conclavev1.Team) bool {
			return !slices.ContainsFunc(team.Environments, func(e *conclavev1.TeamEnvironment) bool { return e.Role == "admin" })
		})
	}
	if len(teams) != 1 {
		return ""
	}
	return teams[0].Name
}

var nameSeparators = lazyregexp.New(`[^a-z0-9]+`)

func suggestName(dir string) string {
	return cmp.Or(strings.Trim(nameSeparators.ReplaceAllString(strings.ToLower(filepath.Base(dir)), "-"), "-"), "app")
}
