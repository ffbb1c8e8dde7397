package env

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/envimport"
)

func importCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "import FILE", Short: "Merge a .env, shell, JSON or YAML file into the variables", Args: cli.Positional("FILE"),
		Long: `Merge a .env, shell, JSON or YAML file into the variables. Use - as FILE to
read standard input. Variables that are not in the file are kept. The .env and
JSON exports of Doppler and Infisical are accepted, and so is the environment:
block of a Compose file. An encrypted file is rejected.

At a terminal, the first import in a checkout asks for a service and creates it.
Replacing a value requires confirmation, or --yes. If the name of the file
suggests another environment, as .env.production does, --env is required.

An import cannot replace a reference or a file, or store a name that changes how
programs run, such as NODE_OPTIONS. It then changes nothing and exits with
code 2. --allow-incomplete imports the other variables.

In a .env file, a value with $ or # that programs interpret differently is
rejected: put it in single quotes. In JSON and YAML, $NAME stays text with a
warning, unless you name its variable with --expand-value. --expand rejects such
a file if it would change a value. In a Compose block, $$ is one $, and $NAME
requires --expand-value.`,
		Example: "  conclave env import .env\n  conclave env import secrets.json --env prod --dry-run",
	}
	c.Flags().Bool("expand", false, "in a .env file, replace $NAME and ${NAME} with the value from an earlier line")
	c.Flags().StringSlice("expand-value", nil, "in JSON or YAML, expand the value of the variable with this `name`; can be repeated")
	cli.WithAllowIncomplete(c, "skip the variables that cannot be imported")
	changeFlags(c)
	onService := writingTarget(plural(cli.WithYes(c)), func(t *target, args []string) error {
		in, err := readImport(c, args[0])
		if err != nil {
			return err
		}
		if err := t.checkFileName(args[0]); err != nil {
			return err
		}
		return t.change(in)
	}).RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		err := onService(c, args)
		if errors.Is(err, project.ErrNoFile) && offersInit(c) {
			return initAndImport(c, args[0])
		}
		return err
	}
	return c
}

func readImport(c *cobra.Command, file string) (*conclavev1.ChangeVariablesRequest, error) {
	text, err := cli.ReadAll(c, file)
	if err != nil {
		return nil, err
	}
	expand, _ := c.Flags().GetBool("expand")
	expandValues, _ := c.Flags().GetStringSlice("expand-value")
	values, warnings, err := envimport.Import(text, envimport.Options{Expand: expand, ExpandValues: expandValues, AllowIncomplete: cli.AllowsIncomplete(c)})
	for _, warning := range warnings {
		cli.Warn(c, warning)
	}
	if err != nil {
		return nil, fmt.Errorf("%s was not imported: %w", cli.Printable(file), err)
	}
	in := setting(values, false)
	in.KeepReferences = true // importing an export must not freeze a rotated password
	in.RejectSkips = !cli.AllowsIncomplete(c)
	return in, nil
}
