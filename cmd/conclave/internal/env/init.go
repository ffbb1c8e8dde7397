package env

import (
	"errors"
	"fmt"
	"path"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func initCommand() *cobra.Command {
	in := new(conclavev1.CreateServiceRequest)
	c := &cobra.Command{
		Use: "init [TEAM/NAME]", Short: "Create a service, and bind this directory to it", Args: cli.Positional("[TEAM/NAME]"),
		Long: `Create a service, and bind this directory to it.

The command writes .conclave-app.toml, which has no secrets; commit it. If the
service exists, the cluster does not change unless --env names a new
environment. --env never sets a default for later commands. A team gets a new
environment with "conclave team env add".

--yes only confirms replacing a project file. To accept an existing one without
a prompt, name its service as TEAM/NAME.

With --shared, the command creates a set of variables that the team's services
can include, and writes no file. See "conclave env include".`,
		Example: "  conclave env init web/orders\n  conclave env init web/common --shared",
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 && c.Flags().Set("service", args[0]) != nil {
				return cli.Usagef("specify one service as TEAM/NAME")
			}
			if in.Shared && !c.Flags().Changed("service") {
				return cli.Usagef("name the shared set as TEAM/NAME, such as web/common")
			}
			t, err := connect(c, project.ToWrite)
			if err != nil {
				return err
			}
			done, err := t.initialize(in)
			if err != nil {
				return err
			}
			return cli.Show(c, done, cli.Line(done.text))
		},
	}
	project.AddServiceFlag(c)
	c.Flags().StringSliceVarP(&in.Environments, "env", "e", nil, "`names` of the environments to create (default: the team's, or dev, staging and prod)")
	c.Flags().StringVar(&in.Mount, "mount", "", "KV `mount` of a new service (default: the team's, or secret)")
	c.Flags().BoolVar(&in.Shared, "shared", false, "create a shared set instead of a service")
	return cli.WithYes(c)
}

// createSet binds no directory, because a set has no checkout.
func (t *target) createSet(in *conclavev1.CreateServiceRequest) (*initResult, error) {
	out, err := t.cluster.CreateService(t.c.Context(), "", t.Service, in)
	if err != nil {
		return nil, err
	}
	text := "The shared set " + t.Service + " exists."
	if len(out.Created) > 0 {
		text = fmt.Sprintf("Created the shared set %s with %s. Add variables with `%s`.", t.Service, join(out.Created), advice.For(t.Service, out.Created[0], "").Command("env set NAME"))
		text = cli.Addressed(t.c, text)
	}
	return &initResult{App: t.Service, Created: append([]string{}, out.Created...), text: text}, nil
}

type initResult struct {
	App     string   `json:"app"`
	Created []string `json:"created"`
	File    string   `json:"file"`
	text    string
}

func (t *target) initialize(in *conclavev1.CreateServiceRequest) (*initResult, error) {
	if in.Shared {
		return t.createSet(in)
	}
	file, writes, err := t.projectFile()
	if err != nil {
		return nil, err
	}
	text, created, err := t.create(in)
	if err != nil {
		return nil, err
	}
	if writes {
		err, text = file.Write(), text+" Commit "+project.FileName+"."
	}
	if err == nil {
		err = file.Bind(t.c)
	}
	if err != nil {
		return nil, fmt.Errorf("%s exists, but this directory was not bound to it; use --service: %w", t.Service, err)
	}
	return &initResult{t.Service, append([]string{}, created...), file.Path(), text}, nil
}

func (t *target) projectFile() (file project.File, writes bool, err error) {
	found, err := project.Find(t.c)
	if found.Service == t.Service || err != nil && !errors.Is(err, project.ErrNoFile) {
		return found, false, err
	}
	dir, err := project.WorkingDir()
	if err == nil && dir == found.Dir {
		err = cli.Confirm(t.c, "Replace %s with %s in %s?", found.Service, t.Service, project.FileName)
	}
	return project.File{Dir: dir, Service: t.Service}, true, err
}

// create sends no write for what exists, because a developer may not create apps.
func (t *target) create(in *conclavev1.CreateServiceRequest) (text string, created []string, err error) {
	service, err := t.cluster.Service(t.c.Context(), t.Service)
	if err != nil && !errors.Is(err, client.ErrNotFound) {
		return "", nil, err
	}
	existing, bound := project.Environments(service), "This checkout uses "+t.Service+"."
	in.Environments = slices.DeleteFunc(in.Environments, func(name string) bool { return slices.Contains(existing, name) })
	if existing != nil && len(in.Environments) == 0 {
		if t.c.Flags().Changed("env") || in.Mount != "" {
			cli.Warn(t.c, "--env and --mount apply only to new environments; other commands use dev unless you pass --env to them")
		}
		return bound, nil, nil
	}
	out, err := t.cluster.CreateService(t.c.Context(), "", t.Service, in)
	switch {
	case errors.Is(err, client.ErrDenied):
		for _, name := range in.Environments {
			if team := path.Dir(t.Service); project.TeamLacks(t.c.Context(), t.cluster, team, name) {
				return "", nil, fmt.Errorf("the team %s has no environment %q; %s", team, name, advice.AddEnvironment(t.Service, name, true))
			}
		}
		return "", nil, fmt.Errorf("%w; `conclave env services` lists the services that you can use", err)
	case err != nil || len(out.Created) == 0:
		return bound, nil, err
	}
	names := out.Created[len(out.Created)-1]
	if others := out.Created[:len(out.Created)-1]; len(others) > 0 {
		names = join(others) + " and " + names
	}
	if existing != nil {
		return "Added " + names + " to " + t.Service + ".", out.Created, nil
	}
	return "Created " + t.Service + " with " + names + ".", out.Created, nil
}
