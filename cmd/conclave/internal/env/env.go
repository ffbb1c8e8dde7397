// Package env has "conclave env", the commands for the variables of a service.
package env

import (
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Command returns "conclave env".
func Command(deployment ...*cobra.Command) *cobra.Command {
	c := cli.Group("env", "Manage the variables of a service",
		initCommand(), servicesCommand(), inspectCommand(), diffCommand(), previewsCommand(),
		project.AddPreviewFlag(listCommand()), project.AddPreviewFlag(getCommand()), project.AddPreviewFlag(exportCommand()),
		waiting(writingPreviews(proposing(setCommand()))), waiting(writingPreviews(proposing(unsetCommand()))), waiting(writingPreviews(proposing(importCommand()))),
		waiting(proposing(renameCommand())), waiting(includeCommand()), waiting(proposing(promoteCommand())), findCommand(), historyCommand(), waiting(proposing(rollbackCommand())), rolloutCommand(),
		annotateCommand(), leakedCommand(), onSupportedServer(scheduleCommand()), onSupportedServer(rotateCommand()))
	c.AddCommand(deployment...)
	c.Long = `Manage the variables of a service.

The service is --service, or the one in the checkout's .conclave-app.toml. The
environment is dev unless --env names another; most commands accept several.
Commands that change nothing also use CONCLAVE_ENV and CONCLAVE_PREVIEW. While
one is set, a change requires its flag. In a list of names, * stands for any
text. Writes keep all other variables.

Get started:
  conclave env init web/orders
  conclave env import .env
  conclave run --group web -- npm start`
	return c
}

// target is the environment that a command works on.
type target struct {
	project.Selection
	c       *cobra.Command
	cluster *client.Client
	stored  *conclavev1.ServiceEnvironment
	// environments names all environments of the service.
	environments []string
	// all has a target for each --env of a command that accepts several, beginning with this one.
	all []*target
	// announced is the selection that the command has last named.
	announced string
	// overridden has the services in which the user's override follows a rename.
	overridden []project.Selection
	// summary, if set, replaces the usual result of a change.
	summary func(*conclavev1.VariableChanges) string
}

func connect(c *cobra.Command, use project.Use) (t *target, err error) {
	t = &target{c: c}
	if t.Selection, err = project.Select(c, use); err == nil {
		t.cluster, err = cli.Connect(c)
	}
	return t, err
}

func (t *target) describe() error {
	defer cli.Spinner.Stop()
	service, err := t.cluster.Service(t.c.Context(), t.Service)
	if err != nil {
		return err
	}
	t.environments = project.Environments(service)
	if t.stored, err = project.Environment(t.c.Context(), t.cluster, service, t.Environment); err != nil {
		return err
	}
	t.all = []*target{t}
	names := project.FlagEnvironments(t.c)
	for _, name := range names[min(1, len(names)):] {
		other := *t
		other.Environment = name
		if other.stored, err = project.Environment(t.c.Context(), t.cluster, service, name); err != nil {
			return err
		}
		t.all = append(t.all, &other)
	}
	for _, each := range t.all {
		each.all = t.all
	}
	return nil
}

// view returns the stored names with their origins.
func (t *target) view() *reference.Environment { return reference.Described(t.stored, nil, nil) }

// suggest returns a command for the selected environment, without its preview.
func (t *target) suggest() advice.Scope { return advice.For(t.Service, t.Environment, "") }

type runner func(t *target, args []string) error

// changingFlags make a command write that otherwise only reads.
var changingFlags = []string{"retry", "now", "remove"}

// onTarget gives a command --service and --env, unless it has them, and runs it on their selection.
func onTarget(c *cobra.Command, use project.Use, run runner) *cobra.Command {
	if c.Flag("env") == nil {
		project.AddFlags(c)
	}
	c.RunE = func(c *cobra.Command, args []string) error {
		if slices.ContainsFunc(changingFlags, c.Flags().Changed) {
			use = project.ToWrite
		}
		t, err := connect(c, use)
		if err != nil {
			return err
		}
		if err := t.describe(); err != nil {
			return err
		}
		return run(t, args)
	}
	return c
}

// announce names the selection, for commands whose result does not.
func (t *target) announce() {
	if t.announced != t.String() {
		t.announced = t.String()
		t.c.PrintErrln("conclave:", t.announced)
	}
}

// announceWrite tells a person where a write will go, because --env has a default.
func (t *target) announceWrite() {
	if cli.AtTerminal() {
		t.announce()
	}
}

// writingTarget is onTarget for a command that writes variables.
func writingTarget(c *cobra.Command, run runner) *cobra.Command {
	return onTarget(c, project.ToWrite, func(t *target, args []string) error {
		for _, each := range t.all {
			each.announceWrite()
		}
		return run(t, args)
	})
}

func join(names []string) string { return cli.Printable(strings.Join(names, ", ")) }

func namesOf[V any](values map[string]V) []string { return slices.Sorted(maps.Keys(values)) }

// onSupportedServer is for a command that would misread the rotations of an unsupported server.
func onSupportedServer(c *cobra.Command) *cobra.Command {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := cli.RequireSupportedServer(c); err != nil {
			return err
		}
		return run(c, args)
	}
	return c
}
