package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

func databaseCommand() *cobra.Command {
	c := group("database", "Give out accounts of databases, and rotate passwords",
		databaseSetting("config", "connections to databases", `plugin_name is postgresql, mysql, mariadb or redis. {{username}} and {{password}} in connection_url stand for the values
beside it. A password is not taken from the command line:
  password           ask for it
  password=@file     the content of a file
  password=-         standard input`, `  conclave database config shop plugin_name=postgresql allowed_roles=ro \
    connection_url='postgresql://{{username}}:{{password}}@db.example:5432/shop' username=conclave password
  conclave database config shop                       # shows it, without the password`),
		databaseSetting("role", "roles, which say what accounts are like that are created on request", `In creation_statements, {{name}}, {{password}} and {{expiration}} stand for the account. db_name is the connection.`,
			`  conclave database role ro db_name=shop default_ttl=1h max_ttl=24h \
    creation_statements='CREATE ROLE {{name}} LOGIN PASSWORD {{password}} VALID UNTIL {{expiration}} IN ROLE reader'
  conclave database role ro creation_statements=@ro.sql     # from a file`),
		databaseSetting("static-role", "static roles: accounts that stay, and whose passwords are rotated", `The account exists in the database. Its password is changed at once, and then by rotation_period or rotation_schedule.`, `  conclave database static-role app db_name=shop username=app rotation_period=24h
  conclave database static-role app db_name=shop username=app rotation_schedule='0 3 * * SAT'`),
		databaseCreds(), databaseRotate(), databaseRotateRoot(), databaseReset(), databaseHealth())
	c.Long = c.Short + `.

A connection (config) leads to a database, a role says what accounts are like, and each reader gets an account of its own.`
	c.Example = `  conclave mount enable database --type database
  conclave database config shop plugin_name=postgresql allowed_roles=ro \
    connection_url='postgresql://{{username}}:{{password}}@db.example:5432/shop' username=conclave password
  conclave database role ro db_name=shop default_ttl=1h max_ttl=24h \
    creation_statements='CREATE ROLE {{name}} LOGIN PASSWORD {{password}} VALID UNTIL {{expiration}} IN ROLE reader'
  conclave database creds ro                                # an account for an hour
  conclave run --path database/creds/ro -- ./server         # one for as long as the program runs`
	c.PersistentFlags().String("mount", "database", "the path of the mount")
	return c
}

// databaseSetting is a command that lists, shows or writes settings of one kind.
func databaseSetting(kind, what, values, example string) *cobra.Command {
	return &cobra.Command{
		Use: kind + " [NAME [VALUE]...]", Short: "Write, show or list " + what,
		Long: "Write, show or list " + what + `.

Without values, NAME is shown. Without a name, all are listed. ` + "`conclave delete database/" + plural(kind) + "/NAME`" + ` deletes one.

` + values + `

Lists are written as a,b. What is not named stays as it is. The names of the values are those of Vault's database engine.`,
		Example: example, Args: positional("[NAME]", "[VALUE]..."),
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				r, err := databaseCall(c, "list", plural(kind), nil)
				if err != nil {
					return err
				}
				return showNames(c, r.GetOutput())
			}
			path := plural(kind) + "/" + trimSlash(args[0])
			if len(args) == 1 {
				r, err := databaseCall(c, "read", path, nil)
				if err != nil {
					return err
				}
				return showAnswer(c, path, r.GetOutput(), "")
			}
			for _, arg := range args[1:] {
				if err := checkOpen(arg); err != nil {
					return err
				}
			}
			input, err := readFields(c, args[1:])
			if err != nil {
				return err
			}
			r, err := databaseCall(c, "write", path, input)
			if err != nil {
				return err
			}
			return showAnswer(c, path, r.GetOutput(), "")
		},
	}
}

// plural is the folder of the engine that has the settings of a kind.
func plural(kind string) string {
	if kind == "config" {
		return kind
	}
	return kind + "s"
}

var (
	secretValue = regexp.MustCompile(`^(password|private_key|tls_certificate_key)=(-.|[^-@])`)
	secretInURL = regexp.MustCompile(`^connection_url=(?:[^@/]*//)?[^/@:]*:([^/@][^@]*)@`)
)

// checkOpen refuses a secret in the command line, where others see it.
func checkOpen(arg string) error {
	if m := secretValue.FindStringSubmatch(arg); m != nil {
		return usage("others can read the command line: write %s to be asked for it, %[1]s=@file or %[1]s=-", m[1])
	}
	if m := secretInURL.FindStringSubmatch(arg); m != nil && m[1] != "{{password}}" {
		return usage("others can read the command line: write {{password}} in the URL, and password beside it to be asked")
	}
	return nil
}

// databaseCall reaches a path of the engine.
func databaseCall(c *cobra.Command, verb, path string, input any) (*conclavev1.CallResponse, error) {
	text, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	cluster, err := connect(c)
	if err != nil {
		return nil, err
	}
	mount, _ := c.Flags().GetString("mount")
	mount = trimSlash(mount)
	r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: verb, Path: mount + "/" + path, Input: text})
	if errors.Is(err, client.ErrNotFound) {
		if _, missing := cluster.Call(c.Context(), "read", "sys/internal/ui/mounts/"+mount, nil); errors.Is(missing, client.ErrDenied) {
			return nil, fmt.Errorf("there is no mount at %s/, or you may not use it; `conclave mount enable %[1]s --type database` makes one", mount)
		}
	}
	if err != nil {
		return nil, err
	}
	showWarnings(c, r)
	return r, nil
}

func databaseCreds() *cobra.Command {
	var field string
	var static bool
	c := &cobra.Command{
		Use: "creds ROLE", Short: "Create an account, or show that of a static role",
		Long: `Create an account by a role. It is gone when its lease expires or is revoked.

` + "`conclave run`" + ` gives a program an account for as long as it runs.`,
		Example: `  conclave database creds ro
  conclave database creds --static app --field password`,
		Args: positional("ROLE"),
		RunE: func(c *cobra.Command, args []string) error {
			path := "creds/" + args[0]
			if static {
				path = "static-" + path
			}
			r, err := databaseCall(c, "read", path, nil)
			if errors.Is(err, client.ErrNotFound) && !static {
				return fmt.Errorf("%w; --static shows the account of a static role", err)
			}
			if err != nil {
				return err
			}
			output, err := withLease(r.GetOutput(), r.GetLease())
			if err != nil {
				return err
			}
			return showAnswer(c, path, output, field)
		},
	}
	c.Flags().StringVar(&field, "field", "", "print only the value of this `field`")
	completeFields(c, "username", "password", "lease_id")
	c.Flags().BoolVar(&static, "static", false, "the role is a static one")
	return c
}

func databaseRotate() *cobra.Command {
	return &cobra.Command{
		Use: "rotate ROLE", Short: "Change the password of a static role now", Args: positional("ROLE"),
		Example: "  conclave database rotate app",
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := databaseCall(c, "write", "rotate-role/"+args[0], nil); err != nil {
				return err
			}
			return show(c, map[string]string{"role": args[0]}, linef("Rotated. `conclave database creds --static %s` shows the new password.", printable(args[0])))
		},
	}
}

func databaseRotateRoot() *cobra.Command {
	var alone bool
	c := &cobra.Command{
		Use: "rotate-root NAME", Short: "Give a connection a password that nobody else knows", Args: positional("NAME"),
		Long: `Change the password of the account that a connection logs in with. Afterwards only the cluster knows it.

An archive of the cluster is saved on the way, so that a restore does not lock it out of the database.`,
		Example: "  conclave database rotate-root shop",
		RunE: func(c *cobra.Command, args []string) error {
			if err := confirm(c, "The password of the connection %s will be changed, and nobody can read the new one.", printable(args[0])); err != nil {
				return err
			}
			if _, err := databaseCall(c, "write", "rotate-root/"+args[0], map[string]bool{"without_backup": alone}); err != nil {
				return err
			}
			return show(c, map[string]string{"name": args[0]}, line("Rotated. Only the cluster knows the password now."))
		},
	}
	c.Flags().BoolVar(&alone, "without-backup", false, "go on without an archive of the cluster that has the new password")
	return withYes(c)
}

func databaseReset() *cobra.Command {
	return &cobra.Command{
		Use: "reset NAME", Short: "Close the connections to a database, and open new ones", Args: positional("NAME"),
		Example: "  conclave database reset shop",
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := databaseCall(c, "write", "reset/"+args[0], nil); err != nil {
				return err
			}
			return show(c, map[string]string{"name": args[0]}, line("Reset."))
		},
	}
}

func databaseHealth() *cobra.Command {
	return &cobra.Command{
		Use: "health [NAME]", Short: "Tell whether databases answer, and which accounts nobody knows", Args: positional("[NAME]"),
		Long: `Tell whether a database answers, or all of them, and which accounts look like those of the cluster but have no lease.

There are such accounts after a restore of an old archive, say. Drop them in the database once nobody needs them.
"accounts" counts those that the cluster will take back, also where a creation has failed and may have left one.

It ends with code 2 when a database does not answer, after the same output.`,
		Example: `  conclave database health
  conclave database health shop`,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) == 0 {
				return showHealths(c)
			}
			r, err := databaseCall(c, "read", "health/"+args[0], nil)
			if err != nil {
				return err
			}
			return cmp.Or(showAnswer(c, "the health of "+args[0], r.GetOutput(), ""), allHealthy(r.GetOutput()))
		},
	}
}

// showHealths asks all databases at once, as one that is down takes seconds to say so.
func showHealths(c *cobra.Command) error {
	r, err := databaseCall(c, "list", "config", nil)
	if err != nil {
		return err
	}
	var all struct {
		Keys []string                   `json:"keys"`
		Info map[string]json.RawMessage `json:"key_info"`
	}
	if err := json.Unmarshal(r.GetOutput(), &all); err != nil {
		return err
	}
	found := make([]json.RawMessage, len(all.Keys))
	var asked errgroup.Group
	asked.SetLimit(16)
	for i, name := range all.Keys {
		asked.Go(func() error {
			r, err := databaseCall(c, "read", "health/"+name, nil)
			found[i] = r.GetOutput()
			return err
		})
	}
	if err := asked.Wait(); err != nil {
		return err
	}
	all.Info = map[string]json.RawMessage{}
	for i, name := range all.Keys {
		all.Info[name] = found[i]
	}
	output, err := json.Marshal(all)
	if err != nil {
		return err
	}
	return cmp.Or(showNames(c, output), allHealthy(found...))
}

func allHealthy(answers ...json.RawMessage) error {
	for _, text := range answers {
		var database struct{ Healthy bool }
		if err := json.Unmarshal(text, &database); err != nil {
			return err
		}
		if !database.Healthy {
			return errReported
		}
	}
	return nil
}
