package kv

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

func importEnvCommand() *cobra.Command {
	var expand bool
	var metadata metadataFlags
	c := &cobra.Command{
		Use: "env FILE PATH", Short: "Import a .env file as a new version of a secret", Args: cli.Positional("FILE", "PATH"),
		Long: `Import a .env file as a new version of a secret. The variables replace all
fields of the secret. Use - as FILE to read standard input. If the mount
requires a class, a new secret gets the class variables. To merge a file into
the variables of a service, use "conclave env import".

Nothing is expanded by default. With --expand, $NAME and ${NAME} are replaced by
the value from an earlier line of the file. In double quotes, \n and \r are line
breaks. A value that programs interpret differently, such as one with $ or #
outside of single quotes, is rejected.`,
		Example: `  conclave import env .env secret/app/env
  conclave import env --expand .env secret/app/env
  conclave run --path secret/app/env --group web -- ./server`,
		RunE: func(c *cobra.Command, args []string) error {
			text, err := cli.ReadDocument(c, args[0], textfile.MaxDocument)
			if err != nil {
				return err
			}
			if advice := dotenv.Encrypted(text); advice != "" {
				return fmt.Errorf("%s was not imported: %s", cli.Printable(args[0]), advice)
			}
			variables, warnings, err := dotenv.Parse(string(text), expand)
			switch {
			case !utf8.Valid(text):
				err = errors.New("the file is not valid UTF-8")
			case err == nil && len(variables) == 0:
				err = errors.New("the file contains no variables")
			}
			if err != nil {
				return fmt.Errorf("%s was not imported: %w", cli.Printable(args[0]), err)
			}
			for _, warning := range warnings {
				cli.Warn(c, warning)
			}
			all := cli.Fields{Values: map[string]any{}}
			for _, v := range variables {
				all.Set(v.Name, v.Value)
			}
			kv, path, err := secretAt(c, args[1])
			if err != nil {
				return err
			}
			if err := confirmRemoval(c, args[1], all.Values, "\"env import\""); err != nil {
				return err
			}
			version, err := putVariables(c.Context(), kv, path, client.Object(all), metadata.put(c))
			if err == nil {
				warnOfNames(c, variables)
			}
			return showVersion(c, args[1], version, err)
		},
	}
	c.Flags().BoolVar(&expand, "expand", false, "replace $NAME and ${NAME} with the value from an earlier line")
	metadata.register(c)
	return cli.WithYes(c)
}

// putVariables sets the class only if the mount asks for one, so that an existing class is kept.
func putVariables(ctx context.Context, kv *client.KV, path string, value client.Value, options []client.PutOption) (client.Version, error) {
	version, err := kv.Put(ctx, path, value, options...)
	if !errors.Is(err, client.ErrInvalid) {
		return version, err
	}
	if slices.Contains(client.MissingLabels(err), "class") {
		return kv.Put(ctx, path, value, append(options, client.SetClass(client.Variables))...)
	}
	if m, unread := kv.Describe(ctx, path); unread == nil && m.Class != "" && m.Class != client.Variables {
		err = fmt.Errorf("%w. The secret has the class %s: import into another path, or add --class variables, after which no rotator changes it", err, m.Class)
	}
	return version, err
}

// warnOfNames lists the variables that would be renamed or rejected when they are exported.
func warnOfNames(c *cobra.Command, variables []dotenv.Variable) {
	values, byUpper, collides := map[string]string{}, map[string]string{}, map[string]bool{}
	for _, v := range variables {
		values[v.Name] = v.Value
	}
	for name, value := range values {
		upper := strings.ToUpper(name)
		if other, twice := byUpper[upper]; twice && other != value {
			collides[upper] = true
		}
		byUpper[upper] = value
	}
	var invalid, steering, colliding, shell, renamed []string
	for _, v := range variables {
		upper := strings.ToUpper(v.Name)
		switch {
		case !dotenv.IsName(v.Name):
			invalid = append(invalid, v.Name)
		case agent.Steers(upper):
			steering = append(steering, v.Name)
		case collides[upper]:
			colliding = append(colliding, v.Name)
		case !slices.Contains(dotenv.Names(values, v.Name, false), v.Name):
			renamed = append(renamed, v.Name)
		}
		if dotenv.Evaluated(upper) && !agent.Steers(upper) {
			shell = append(shell, v.Name)
		}
	}
	list := func(names []string, text string) {
		if names != nil {
			cli.Warn(c, text+": "+strings.Join(names, ", "))
		}
	}
	const both = "`conclave run` and `conclave kv get -o env` "
	list(invalid, both+"reject fields that are not valid variable names; rename them, or use `conclave run --map`")
	list(steering, both+"reject names that change how programs run; allow them with `conclave run --map`")
	list(colliding, both+"reject names that differ only in case unless you pass --keep-case")
	list(shell, "`conclave kv get -o env` rejects names that a shell interprets")
	list(renamed, both+"export these names in uppercase unless you pass --keep-case")
}
