package engines

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/sync/errgroup"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/dsn"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"google.golang.org/protobuf/proto"
)

// DatabaseCommand returns "conclave database".
func DatabaseCommand() *cobra.Command {
	config := databaseSetting(new(conclavev1.DatabaseConfig), "config", "database connections", "connection", `plugin_name is postgresql, mysql, mariadb, mongodb or redis. In connection_url, {{username}} and {{password}} stand for the fields of those names. A missing privilege is reported as a warning.

A password is not accepted on the command line:
  password           prompt for it
  password=@FILE     read it from a file
  password=-         read it from standard input`, `  conclave database config create shop plugin_name=postgresql allowed_roles=ro \
    connection_url='postgresql://{{username}}:{{password}}@db:5432/shop' \
    username=conclave password
  conclave database config show shop   # without the password`)
	static := databaseSetting(new(conclavev1.DatabaseStaticRole), "static-role", "static roles, which rotate passwords", "static role", `The account must exist in the database. Its password is rotated immediately, and then by rotation_period or rotation_schedule.`,
		`  conclave database static-role create app db_name=shop username=app \
    rotation_period=24h
  conclave database static-role create app rotation_schedule='0 3 * * SAT'`)
	c := cli.Group("database", "Manage dynamic database credentials",
		config, databaseRole(), static, databaseCreds(), databaseRotate(), databaseRotateRoot(), databaseReset(), databaseHealth())
	c.Long = c.Short + ` and password rotation.

A connection (config) names a database and an administrative account. A role has the statements that create an account. Each request for credentials creates a new account with a lease.`
	c.Example = `  conclave mount enable database --type database
  conclave database config create shop plugin_name=postgresql allowed_roles=ro \
    connection_url='postgresql://{{username}}:{{password}}@db:5432/shop' \
    username=conclave password
  conclave database role create ro db_name=shop default_ttl=1h max_ttl=24h \
    creation_statements=@ro.sql
  conclave database creds ro
  conclave run --path database/creds/ro --group web -- ./server`
	c.PersistentFlags().String("mount", "database", "`path` of the database secrets engine")
	return c
}

// roleFlags are the flags that set a field of a role.
var roleFlags = []string{"connection-details", "reassign-owned-to"}

func databaseRole() *cobra.Command {
	c := databaseSetting(new(conclavev1.DatabaseRole), "role", "roles for dynamic credentials", "role", `db_name is the connection. In creation_statements, {{name}}, {{password}} and {{expiration}} stand for the new account.`,
		`  conclave database role create ro db_name=shop default_ttl=1h max_ttl=24h \
    creation_statements=@ro.sql
  conclave database role create rw --connection-details --reassign-owned-to shop_owner`)
	c.Flags().Bool("connection-details", false, "also return host, port, database and database_url with the credentials")
	c.Flags().String("reassign-owned-to", "", "PostgreSQL `role` that receives the objects of a revoked account")
	return c
}

// databaseSetting is a command that creates, lists, shows or deletes settings of one kind.
func databaseSetting(fields proto.Message, kind, what, noun, values, example string) *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: kind + " create|list|show|delete [NAME [KEY=VALUE]...]", Short: "Manage " + what,
		Long: "Manage " + what + `.

"create" also updates a ` + noun + `.

` + values + `

Field names are those of Vault's database secrets engine. Write lists as a,b. Fields that you omit keep their values.`,
		Example: example, Args: cli.Positional("[NAME]", "[KEY=VALUE]..."),
		RunE: func(c *cobra.Command, args []string) error {
			flagged := slices.DeleteFunc(slices.Clone(roleFlags), func(name string) bool { return !c.Flags().Changed(name) })
			var verb string
			if len(args) > 1 || len(flagged) == 0 {
				mount, _ := c.Flags().GetString("mount")
				var err error
				if verb, args, err = cli.CutVerb(c, args, cli.TrimSlash(mount)+"/"+plural(kind), fields); err != nil {
					return err
				}
			}
			if len(args) == 0 && len(flagged) > 0 {
				return cli.Usagef("--%s needs the name of a role", flagged[0])
			}
			if len(args) == 0 {
				r, err := databaseCall(c, "list", plural(kind), nil)
				if err != nil {
					return err
				}
				return cli.ShowList(c, r.GetOutput())
			}
			path := plural(kind) + "/" + cli.TrimSlash(args[0])
			switch writes := len(args) > 1 || len(flagged) > 0; {
			case writes && (verb == "" || verb == "create"):
				return writeDatabaseSetting(c, path, args[1:], flagged)
			case writes:
				return cli.Usagef("%s accepts only a name", verb)
			case verb == "create":
				return cli.Usagef("specify the fields of the %s as KEY=VALUE", noun)
			case verb == "delete":
				return deleteDatabaseSetting(c, path, noun, args[0])
			}
			r, err := databaseCall(c, "read", path, nil)
			if err != nil {
				return err
			}
			return cli.ShowResponse(c, path, r.GetOutput(), "")
		},
	})
}

func deleteDatabaseSetting(c *cobra.Command, path, noun, name string) error {
	if err := cli.Confirm(c, "This deletes the %s %s.", noun, cli.Printable(name)); err != nil {
		return err
	}
	if _, err := databaseCall(c, "delete", path, nil); err != nil {
		return err
	}
	return cli.Show(c, map[string]string{"deleted": name}, cli.Linef("Deleted the %s %s.", noun, cli.Printable(name)))
}

func writeDatabaseSetting(c *cobra.Command, path string, args, flagged []string) error {
	for _, arg := range args {
		if err := checkOpen(arg); err != nil {
			return err
		}
	}
	input, err := cli.ReadFields(c, args)
	if err != nil {
		return err
	}
	for _, name := range flagged {
		field := strings.ReplaceAll(name, "-", "_")
		if _, twice := input.Values[field]; twice {
			return cli.Usagef("give either --%s or %s=, not both", name, field)
		}
		input.Set(field, c.Flag(name).Value.String())
	}
	if _, err := databaseCall(c, "write", path, input); err != nil {
		return err
	}
	mount, _ := c.Flags().GetString("mount")
	return cli.Show(c, cli.Object{}, cli.Linef("Saved %s.", cli.Printable(cli.TrimSlash(mount)+"/"+path)))
}

// plural is the folder of the engine that has the settings of a kind.
func plural(kind string) string {
	if kind == "config" {
		return kind
	}
	return kind + "s"
}

var secretValue = lazyregexp.New(`^(password|private_key|tls_certificate_key)=(-.|[^-@])`)

// checkOpen refuses a secret in the command line, where others see it.
func checkOpen(arg string) error {
	if m := secretValue.FindStringSubmatch(arg); m != nil {
		return cli.Usagef("other users can read the command line; pass %s to be prompted, %[1]s=@FILE or %[1]s=-", m[1])
	}
	url, isURL := strings.CutPrefix(arg, "connection_url=")
	if isURL && slices.ContainsFunc(dsn.Passwords(url), func(p dsn.Found) bool { return p.Text != dsn.Placeholder }) {
		return cli.Usagef("other users can read the command line; use {{password}} in the URL, and pass password to be prompted")
	}
	return nil
}

// databaseCall reaches a path of the engine.
func databaseCall(c *cobra.Command, verb, path string, input any) (*conclavev1.CallResponse, error) {
	text, err := json.Marshal(input)
	if err != nil {
		return nil, err
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	mount, _ := c.Flags().GetString("mount")
	mount = cli.TrimSlash(mount)
	r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: verb, Path: mount + "/" + path, Input: text})
	if errors.Is(err, client.ErrNotFound) {
		if _, missing := cluster.Call(c.Context(), "read", "sys/internal/ui/mounts/"+mount, nil); errors.Is(missing, client.ErrDenied) {
			return nil, fmt.Errorf("no secrets engine is mounted at %s/, or you have no access to it; run `conclave mount enable %[1]s --type database`", advice.Quote(mount))
		}
	}
	return r, err
}

func databaseCreds() *cobra.Command {
	var field string
	var static bool
	c := &cobra.Command{
		Use: "creds ROLE", Short: "Generate credentials, or read those of a static role",
		Long: `Generate dynamic credentials from a role. The account is dropped when its lease expires or is revoked.

` + "`conclave run`" + ` passes credentials to a program and renews the lease while the program runs.`,
		Example: `  conclave database creds ro
  conclave database creds --static app --field password`,
		Args: cli.Positional("ROLE"),
		RunE: func(c *cobra.Command, args []string) error {
			path := "creds/" + args[0]
			if static {
				path = "static-" + path
			}
			r, err := databaseCall(c, "read", path, nil)
			if errors.Is(err, client.ErrNotFound) && !static {
				return fmt.Errorf("%w; for a static role, add --static", err)
			}
			if err != nil {
				return err
			}
			output, err := cli.WithLease(r.GetOutput(), r.GetLease())
			if err != nil {
				return err
			}
			return cli.ShowResponse(c, path, output, field)
		},
	}
	c.Flags().StringVar(&field, "field", "", "print only the value of this `field`")
	cli.CompleteFields(c, "username", "password", "lease_id", "database_url")
	c.Flags().BoolVar(&static, "static", false, "read the credentials of a static role")
	return c
}

func databaseRotate() *cobra.Command {
	return &cobra.Command{
		Use: "rotate ROLE", Short: "Rotate the password of a static role now", Args: cli.Positional("ROLE"),
		Example: "  conclave database rotate app",
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := databaseCall(c, "write", "rotate-role/"+args[0], nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"role": args[0]}, cli.Linef("Rotated the password of static role %s. Run `conclave database creds --static %[1]s` to read it.", advice.Quote(cli.Printable(args[0]))))
		},
	}
}

func databaseRotateRoot() *cobra.Command {
	var alone bool
	c := &cobra.Command{
		Use: "rotate-root NAME", Short: "Rotate the password of a connection", Args: cli.Positional("NAME"),
		Long: `Rotate the password of the account that a connection logs in with. Afterward, only the cluster knows the password.

A snapshot is saved first, so that a restore cannot lock the cluster out of the database. That needs a snapshot schedule.`,
		Example: "  conclave database rotate-root shop",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Confirm(c, "This rotates the password of connection %s. The new password cannot be read.", cli.Printable(args[0])); err != nil {
				return err
			}
			if _, err := databaseCall(c, "write", "rotate-root/"+args[0], map[string]bool{"without_backup": alone}); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Rotated the password of connection %s. Only the cluster knows it now.", cli.Printable(args[0])))
		},
	}
	c.Flags().BoolVar(&alone, "without-backup", false, "rotate without saving a snapshot first")
	return cli.WithYes(c)
}

func databaseReset() *cobra.Command {
	return &cobra.Command{
		Use: "reset NAME", Short: "Close and reopen a connection", Args: cli.Positional("NAME"),
		Example: "  conclave database reset shop",
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := databaseCall(c, "write", "reset/"+args[0], nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"name": args[0]}, cli.Linef("Reset connection %s.", cli.Printable(args[0])))
		},
	}
}

func databaseHealth() *cobra.Command {
	return &cobra.Command{
		Use: "health [NAME]", Short: "Check connections and list accounts without a lease", Args: cli.Positional("[NAME]"),
		Long: `Check one connection, or all of them. A connection is healthy if it can log in and has the privileges that revocation needs.

The check also logs in with the password of each static role. "rejected_roles"
make the connection unhealthy. "untested_roles", such as accounts that are
limited to other hosts, do not. A rejected password is not sent again, so
repeated checks do not lock its account.

"accounts" counts the accounts that the connection manages, including those that a failed creation may have left.

"unknown_accounts" lists accounts that match the username template but have no lease in this mount. They can be left from before a restore, or be locked because they own objects. Another mount, another cluster or a Vault server may also own them, so check before you drop one.

Exits with code 2 if a connection is unhealthy.`,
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
			return cmp.Or(cli.ShowResponse(c, "the health of "+args[0], r.GetOutput(), ""), allHealthy(r.GetOutput()))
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
	return cmp.Or(cli.ShowList(c, output), allHealthy(found...))
}

func allHealthy(answers ...json.RawMessage) error {
	for _, text := range answers {
		var database struct{ Healthy bool }
		if err := json.Unmarshal(text, &database); err != nil {
			return err
		}
		if !database.Healthy {
			return cli.ErrReported
		}
	}
	return nil
}
