package kv

import (
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/agent"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/dotenv"
)

// showEnv prints the fields of a secret as a .env file, by the names that `conclave run` gives
// them.
func showEnv(c *cobra.Command, path string, s *client.Secret) error {
	if !s.IsObject() {
		return fmt.Errorf("%s contains bytes, not fields; use --raw to print them", cli.Printable(path))
	}
	keepCase, _ := c.Flags().GetBool("keep-case")
	var variables []dotenv.Variable
	values, taken := dotenv.Fields(s.Bytes()), map[string]string{}
	for _, field := range s.Fields() {
		for _, name := range dotenv.Names(values, field, keepCase) {
			other, twice := taken[name]
			switch upper := strings.ToUpper(name); {
			case twice && other != values[field]:
				return fmt.Errorf("two fields would set the variable %s; add --keep-case, or rename one", cli.Printable(name))
			case agent.Steers(upper) || dotenv.Evaluated(upper):
				return fmt.Errorf("the variable %s would change how programs run; rename the field, or print it with --field", cli.Printable(name))
			case !twice:
				variables, taken[name] = append(variables, dotenv.Variable{Name: name, Value: values[field]}), values[field]
			}
		}
	}
	text, err := dotenv.Format(variables)
	if err != nil {
		return err
	}
	for _, v := range variables {
		if !dotenv.Portable(v.Value) {
			cli.Warn(c, v.Name+" is quoted for a shell, and dotenv libraries would read extra backslashes; for them, use -o json, or see `conclave env export --help`")
		}
	}
	if info, err := os.Stdout.Stat(); err == nil && info.Mode().IsRegular() {
		cli.Warn(c, "this writes plaintext secrets to a file, which rotations and revocations do not update; use `conclave run` or `conclave agent` instead")
	}
	return cli.PrintExport(c, text)
}
