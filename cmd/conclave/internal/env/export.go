package env

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func exportCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "export [FILE]", Short: "Write the values as a .env, shell, JSON or YAML file", Args: cli.Positional("[FILE]"),
		Long: `Write the values as a .env, shell, JSON or YAML file, with mode 0600. Without
FILE, they go to standard output. References are resolved, and overrides apply
only with --local. If standard output is a file, other users lose their access
to it, and its group keeps its own.

An export cannot contain files and variables that come from roles. If there are
any, the command writes nothing and exits with code 2, unless you pass
--allow-incomplete.

Shells and dotenv libraries quote differently. Use only --format shell with
"source" or "eval".`,
		Example: "  conclave env export .env\n  conclave env export --env prod --format json\n  eval \"$(conclave env export --format shell)\"",
	}
	var file project.Name
	format := c.Flags().String("format", "", "`format`: dotenv, shell, json or yaml (default: by FILE's extension, or dotenv)")
	c.Flags().Var(&file, "out", "`file` to write; the same as FILE")
	local := c.Flags().Bool("local", false, "apply your overrides")
	cli.WithAllowIncomplete(c, "omit files and variables that come from roles")
	c.Flags().Bool("no-file", false, "accepted for scripts written for other tools")
	cli.Must(c.Flags().MarkHidden("no-file"))
	return onTarget(cli.WithYes(c), project.ToRead, func(t *target, args []string) error {
		if len(args) > 0 && file.Set(args[0]) != nil {
			return cli.Usagef("specify one file")
		}
		if cli.Format(c) != "table" {
			*format = cmp.Or(*format, cli.Format(c))
		}
		encode := encoders[cmp.Or(*format, extensions[filepath.Ext(string(file))], "dotenv")]
		if encode == nil || encoders[string(file)] != nil {
			return cli.Usagef("choose the format with --format dotenv, shell, json or yaml; write a file with such a name as ./NAME")
		}
		t.announce()
		read := func() (*reference.Environment, error) { return t.read(nil) }
		if *local {
			read = t.readOwn
		}
		e, err := read()
		if err != nil {
			return err
		}
		values, err := t.exported(e)
		if err != nil {
			return err
		}
		text, err := encode(c, values)
		if err != nil {
			return err
		}
		return writeExport(c, string(file), text)
	})
}

var (
	extensions = map[string]string{".json": "json", ".sh": "shell", ".envrc": "shell", ".yaml": "yaml", ".yml": "yaml"}
	encoders   = map[string]func(*cobra.Command, map[string]string) (string, error){
		"dotenv": asDotenv, "env": asDotenv, "json": asJSON, "yaml": asYAML, "shell": asShell, "sh": asShell, "bash": asShell, "dotenv-export": asShell,
	}
)

func sorted(values map[string]string) (all []dotenv.Variable) {
	for _, name := range namesOf(values) {
		all = append(all, dotenv.Variable{Name: name, Value: values[name]})
	}
	return all
}

func asDotenv(c *cobra.Command, values map[string]string) (string, error) {
	text, err := dotenv.ForLibrary(sorted(values))
	if err != nil {
		return "", err
	}
	for _, warning := range dotenv.Misread(sorted(values)) {
		cli.Warn(c, warning)
	}
	names := slices.DeleteFunc(namesOf(values), func(name string) bool { return dotenv.Portable(values[name]) && !dotenv.Evaluated(name) })
	if len(names) > 0 {
		cli.Warn(c, "do not source this output: a shell would misread or execute "+join(names)+"; see --format shell")
	}
	return text, nil
}

func asShell(_ *cobra.Command, values map[string]string) (string, error) {
	return dotenv.ForShell(sorted(values))
}

func asJSON(_ *cobra.Command, values map[string]string) (string, error) {
	var b strings.Builder
	err := plainjson.Write(&b, values, "  ")
	return b.String(), err
}

func asYAML(_ *cobra.Command, values map[string]string) (string, error) {
	var b strings.Builder
	err := cli.EncodeYAML(&b, values)
	return b.String(), err
}

func writeExport(c *cobra.Command, file, text string) error {
	if file == "" || file == "-" {
		return cli.PrintExport(c, text)
	}
	if info, err := os.Lstat(file); err == nil {
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file; name another, or omit it to use standard output", cli.Printable(file))
		}
		if err := cli.Confirm(c, "Replace %s?", cli.Printable(file)); err != nil {
			return err
		}
	}
	if err := private.Replace(file, []byte(text)); err != nil {
		return err
	}
	c.PrintErrf("Wrote %s. It has plaintext secrets that no rotation updates; do not commit it.\n", cli.Printable(file))
	return nil
}
