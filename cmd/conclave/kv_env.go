package main

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

func importEnvCommand() *cobra.Command {
	return &cobra.Command{
		Use: "env FILE PATH", Short: "Store the variables of a .env file as a new version of a secret", Args: positional("FILE", "PATH"),
		Long: `Store the variables of a .env file as a new version of a secret. It replaces all fields. - is standard input.

Nothing is expanded; in double quotes, \n and \r are line ends. A value that programs read in different ways, such as one with $ or # outside of single quotes, is refused.`,
		Example: "  conclave import env .env secret/app/env\n  conclave run --path secret/app/env -- ./server",
		RunE: func(c *cobra.Command, args []string) error {
			source := args[0]
			if source != "-" {
				source = "@" + source
			}
			text, err := (&fieldReader{command: c}).decoded(source)
			if err != nil {
				return err
			}
			variables, err := dotenv.Parse(string(text))
			switch {
			case !utf8.Valid(text):
				err = errors.New("it is not UTF-8 text")
			case err == nil && len(variables) == 0:
				err = errors.New("it has no variables")
			}
			if err != nil {
				return fmt.Errorf("%s is not stored: %w", printable(args[0]), err)
			}
			all := fields{values: map[string]any{}}
			for _, v := range variables {
				all.set(v.Name, v.Value)
			}
			kv, path, err := secretAt(c, args[1])
			if err != nil {
				return err
			}
			version, err := kv.Put(c.Context(), path, client.Object(all))
			return showVersion(c, args[1], version, err)
		},
	}
}

// evaluated are variables whose values a shell runs as code, or takes its startup files from, once
// it has sourced them.
var evaluated = regexp.MustCompile(`^(PS\d|R?PROMPT.*|RPS\d|SPROMPT|ENV|ZDOTDIR|HOME|BASH.*|OPTIND|S?RANDOM|SECONDS|LINENO|HISTCMD|MAIL(CHECK|PATH))$`)

// showEnv prints the fields of a secret as a .env file, by the names that `conclave run` gives
// them.
func showEnv(c *cobra.Command, name string, s *client.Secret) error {
	if !s.IsObject() {
		return fmt.Errorf("%s holds bytes, not fields; --raw prints them", printable(name))
	}
	var variables []dotenv.Variable
	taken := map[string]bool{}
	for _, field := range s.Fields() {
		v := dotenv.Variable{Name: strings.ToUpper(field), Value: s.Field(field)}
		switch {
		case taken[v.Name]:
			return fmt.Errorf("two fields would be the variable %s; rename one", printable(v.Name))
		case agent.Steers(v.Name) || evaluated.MatchString(v.Name):
			return fmt.Errorf("the variable %s would change how programs run; rename the field, or print it with --field", printable(v.Name))
		}
		variables, taken[v.Name] = append(variables, v), true
	}
	text, err := dotenv.Format(variables)
	if err == nil {
		_, err = fmt.Fprint(c.OutOrStdout(), text)
	}
	return err
}
