package env

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

func setCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "set NAME[=VALUE]...", Short: "Add or change variables, and keep the others", Args: cli.Positional("NAME[=VALUE]..."),
		Long: `Add or change variables, and keep the others.

Values:
  NAME        prompt for the value without echo, or read it from a pipe
  NAME=@file  read the value from a file
  NAME=-      read the value from standard input
  NAME=value  a literal value, visible in the shell history and process list

The trailing newline of a single-line value is removed. To store a literal - or
a value that starts with @, prefix it with a backslash.

With --ref, ${PATH#FIELD} stands for a field of another secret of the same team
and environment, and ${NAME} for another variable. ${PATH#FIELD|url} is
percent-encoded. Without --ref, such text is stored as it is.

With --from, a role issues short-lived credentials to each program:
  database/creds/ROLE           an account in the existing or given URL
  aws/creds/ROLE                NAME_ACCESS_KEY_ID, and the two other variables
  pki/issue/ROLE?common_name=X  NAME_CERT_FILE, NAME_KEY_FILE and NAME_CA_FILE
  identity/oidc/issue/ROLE      a file with an identity token

With --file, programs get the path of a file in memory that has the value.
"--file=false NAME" undoes that, and keeps the value.`,
		Example: `  conclave env set LOG_LEVEL=debug PORT=3000
  conclave env set STRIPE_KEY --env prod
  conclave env set TLS_KEY=@key.pem
  conclave env set --file LICENSE_FILE=@license.json
  conclave env set DATABASE_URL --from database/creds/web.dev.shop
  conclave env set MAIL_HOST=smtp.internal --unset SMTP_HOST
  conclave env set --local PORT=4000
  conclave env set --ref 'DSN=${secret/web/shared/dev/sentry#value}'`,
	}
	local := c.Flags().Bool("local", false, "override the value only for you, in plaintext on this machine")
	ref := c.Flags().Bool("ref", false, "store references to other secrets or variables")
	deliveryFlags(c)
	unset := c.Flags().StringSlice("unset", nil, "`names` to remove in the same version")
	changeFlags(c)
	c.MarkFlagsMutuallyExclusive("local", "unset")
	c.MarkFlagsMutuallyExclusive("local", "ref")
	c.MarkFlagsMutuallyExclusive("local", "dry-run")
	return writingTarget(plural(cli.WithYes(c)), func(t *target, args []string) error {
		if *local && t.stored.GetShared() {
			return fmt.Errorf("%s is a shared set, and overrides belong to a service; run `%s` for each service that you run", t.Service, advice.For("SERVICE", t.Environment, "").Command("env set --local NAME"))
		}
		if c.Flags().Changed("from") || c.Flags().Changed("file") {
			return t.setDelivered(args, *ref)
		}
		values, err := t.readValues(args)
		if err != nil {
			return err
		}
		in := setting(values, *ref)
		if in.Unset = *unset; *ref {
			return t.confirmChange(in, func(*target, *conclavev1.VariableChanges) bool { return false })
		}
		warnOfText(c, values)
		if *local {
			return t.forEach(func(each *target) error { return each.override(values) })
		}
		return t.change(in)
	})
}

func setting(values map[string]string, references bool) *conclavev1.ChangeVariablesRequest {
	in := new(conclavev1.ChangeVariablesRequest)
	for _, name := range namesOf(values) {
		in.Set = append(in.Set, &conclavev1.VariableValue{Name: name, Value: values[name], Reference: references})
	}
	return in
}

func warnOfText(c *cobra.Command, values map[string]string) {
	if names := slices.DeleteFunc(namesOf(values), func(name string) bool { return !strings.Contains(values[name], "${") }); len(names) > 0 {
		cli.Warn(c, "${...} stays text in "+join(names)+"; only --ref creates a reference")
	}
}

// isNameAndValue recognizes "NAME value", unless the value could be another variable.
func isNameAndValue(args []string) bool {
	if len(args) != 2 {
		return false
	}
	uppercase := func(text string) bool { return dotenv.IsName(text) && text == strings.ToUpper(text) }
	name, _, assigns := strings.Cut(args[1], "=")
	return uppercase(args[0]) && !uppercase(args[1]) && (!assigns || !dotenv.IsName(name))
}

// readValues quotes no argument in its errors, because a mistyped one can be a secret.
func (t *target) readValues(args []string) (map[string]string, error) {
	if isNameAndValue(args) {
		args = []string{args[0] + "=" + args[1]}
	}
	for i, arg := range args {
		switch name, _, assigns := strings.Cut(arg, "="); {
		case !assigns && len(args) > 1:
			return nil, cli.Usagef("argument %d has no =; write NAME=VALUE, with quotes around a value with spaces, or a single NAME to be prompted", i+1)
		case !dotenv.IsName(name):
			return nil, cli.Usagef("argument %d has no valid name; use letters, digits and underscores, or `%s` for a file of variables", i+1, t.Scope().Command("env import FILE"))
		case !assigns && !cli.Interactive():
			args[i] += "=-"
		}
	}
	fields, err := cli.ReadFields(t.c, args)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return nil, fmt.Errorf(`cannot read the file after @: %w; for a value that starts with @, write 'NAME=\@...'`, failed.Err)
	}
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for name, value := range fields.Values {
		values[name] = fmt.Sprint(value)
	}
	return values, t.checkValueFiles(args)
}

// checkValueFiles applies checkFileName to each NAME=@FILE, unless the value is an override.
func (t *target) checkValueFiles(args []string) error {
	if local, _ := t.c.Flags().GetBool("local"); local {
		return nil
	}
	for _, arg := range args {
		_, value, _ := strings.Cut(arg, "=")
		if file, isFile := strings.CutPrefix(value, "@"); isFile {
			if err := t.checkFileName(file); err != nil {
				return err
			}
		}
	}
	return nil
}

func unsetCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "unset NAME...", Short: "Remove variables, and keep the others", Args: cli.Positional("NAME..."),
		Example: "  conclave env unset OLD_KEY\n  conclave env unset 'OLD_*' --env dev --env prod\n  conclave env unset --local PORT",
	}
	local := c.Flags().Bool("local", false, "remove only your override")
	cli.WithYes(c)
	return writingTarget(plural(c), func(t *target, names []string) error {
		if *local {
			return t.forEach(func(each *target) error { return each.removeOverrides(names) })
		}
		return t.change(&conclavev1.ChangeVariablesRequest{Unset: names})
	})
}
