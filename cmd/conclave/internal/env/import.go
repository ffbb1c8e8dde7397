package env

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/object"
)

// maxImport fits the 1,000 fields of a request, of which each variable takes two.
const maxImport = 490

func importCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "import FILE", Aliases: []string{"upload", "push"}, Short: "Merge a .env, shell or JSON file into the variables", Args: cli.Positional("FILE"),
		Long: `Merge a .env, shell or JSON file into the variables. Use - as FILE to read
standard input. Variables that are not in the file are kept.

An import creates and replaces no references. It skips names that change how
programs run, such as NODE_OPTIONS, with a warning. A value with $ or # that
programs interpret differently is rejected: put it in single quotes.`,
		Example: "  conclave env import .env\n  conclave env import secrets.json --env prod --dry-run",
	}
	expand := c.Flags().Bool("expand", false, "replace $NAME and ${NAME} with the value from an earlier line")
	changeFlags(c)
	cli.Must(cli.WithYes(c).Flags().MarkHidden("yes")) // other tools need it
	return onTarget(c, func(t *target, args []string) error {
		text, err := cli.ReadAll(c, args[0])
		if err != nil {
			return err
		}
		values, err := variablesIn(text, *expand)
		if t.skipUnimportable(values); err == nil && len(values) == 0 {
			err = errors.New("it contains no variables to import")
		} else if len(values) > maxImport {
			err = fmt.Errorf("it has more than %d variables; split it, and import each part", maxImport)
		}
		if err != nil {
			return fmt.Errorf("%s was not imported: %w", cli.Printable(args[0]), err)
		}
		warnOfText(c, values)
		return t.change(setting(values, false))
	})
}

func (t *target) skipUnimportable(values map[string]string) {
	for _, name := range namesOf(values) {
		if dotenv.Steers(strings.ToUpper(name)) {
			delete(values, name)
			cli.Warn(t.c, fmt.Sprintf("skipped %s, which changes how programs run; set it where you start the program: %[1]s=... conclave run -- COMMAND", name))
		}
	}
	for _, v := range t.stored.Variables { // importing an export must not freeze a rotated password
		if _, ok := values[v.Name]; ok && v.Reference {
			delete(values, v.Name)
			cli.Warn(t.c, "skipped "+v.Name+", which is a reference; replace it with `conclave env set`")
		}
	}
}

func variablesIn(text []byte, expand bool) (map[string]string, error) {
	switch start := bytes.TrimSpace(text); {
	case !utf8.Valid(text):
		return nil, errors.New("the file is not valid UTF-8; save it as UTF-8")
	case bytes.HasPrefix(start, []byte("[")):
		return nil, errors.New(`expected lines of NAME=VALUE, or one JSON object such as {"NAME": "value"}; export the variables as a .env file`)
	case bytes.HasPrefix(start, []byte("{")):
		return variablesInJSON(start)
	}
	all, err := dotenv.Parse(string(text), expand)
	values := map[string]string{}
	for _, v := range all {
		values[v.Name] = v.Value
	}
	return values, err
}

// variablesInJSON rejects nested values, which are usually another tool's metadata.
func variablesInJSON(text []byte) (map[string]string, error) {
	if err := object.Check(text); err != nil {
		return nil, err
	}
	for f := range object.Fields(text) {
		if bytes.ContainsAny(f.Value[:1], "{[n") {
			return nil, fmt.Errorf("the value of %.80q must be a string, a number or a boolean; to store JSON in one variable, use `conclave env set NAME=@FILE`", f.Name())
		}
	}
	return dotenv.Fields(text), nil
}
