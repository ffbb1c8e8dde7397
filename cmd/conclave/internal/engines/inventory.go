package engines

import (
	"bytes"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/rotationreport"
)

// InventoryCommand returns "conclave inventory".
func InventoryCommand() *cobra.Command {
	var filter conclavev1.InventoryRequest
	var format, file string
	c := &cobra.Command{
		Use: "inventory [list]", Short: "List the credentials of all mounts",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) > 0 && cli.Verb(args[0]) == "list" {
				args = args[1:]
			}
			return cli.Positional()(c, args)
		},
		Long: `List the credentials of all mounts, without their values. The list covers the
credentials that you have permission to see. Filters ignore case, and match the
labels that a credential inherits from its role or mount.

Kinds include secret, static-account, dynamic-account, connection, totp-key,
transit-key, certificate, ssh-certificate, issuer, client-certificate,
service-token, copy and finding.`,
		Example: `  conclave inventory --env prod
  conclave inventory --path database --kind static-account
  conclave inventory --compromised --recursive
  conclave inventory --format csv --out inventory.csv`,
		RunE: func(c *cobra.Command, _ []string) error {
			if format != "table" && format != "csv" {
				return cli.Usagef("--format must be table, csv, json or yaml")
			}
			if format == "table" && file != "" {
				return cli.Usagef("--out requires --format csv")
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			all, err := cluster.Inventory(c.Context(), &filter)
			if err != nil {
				return err
			}
			defer showNotCovered(c, all.NotCovered)
			if format == "table" {
				return cli.ShowMessage(c, all, inventoryTable(all).Or(cli.Line("No matching credentials.")))
			}
			var b bytes.Buffer
			if err := rotationreport.InventoryCSV(&b, all); err != nil {
				return err
			}
			return cli.WriteReport(c, file, b.Bytes())
		},
	}
	f := c.Flags()
	f.StringVar(&filter.Path, "path", "", "only this credential, or those below this directory")
	f.StringVar(&filter.Kind, "kind", "", "only this kind of credential")
	f.StringVar(&filter.Class, "class", "", "only this class, such as tls-cert")
	f.StringVar(&filter.Owner, "owner", "", "only this owner")
	f.StringVar(&filter.Environment, "env", "", "only this environment")
	f.StringVar(&filter.Sensitivity, "sensitivity", "", "only this sensitivity")
	f.BoolVar(&filter.Compromised, "compromised", false, "only credentials that are marked as compromised")
	f.BoolVarP(&filter.Recursive, "recursive", "r", false, "include all child namespaces")
	f.StringVar(&format, "format", "table", "list format: table or csv")
	f.StringVarP(&file, "out", "f", "", "write to this `file` instead of standard output")
	c.AddCommand(inventoryDismiss())
	return c
}

func inventoryTable(all *conclavev1.Inventory) cli.Table {
	when := func(t *timestamppb.Timestamp) string {
		if t == nil {
			return ""
		}
		return cli.FormatTime(t.AsTime())
	}
	t := cli.NewTable("PATH", "KIND", "CLASS", "OWNER", "ENVIRONMENT", "SENSITIVITY", "CHANGED", "EXPIRES", "STATE", "COPY")
	for _, e := range all.Credentials {
		var state []string
		if e.Compromised != nil {
			state = append(state, "compromised")
		}
		if e.Revoked {
			state = append(state, "revoked")
		}
		if e.Deleted && !e.Revoked {
			state = append(state, "deleted")
		}
		place := ""
		if e.Kind == "copy" { // its path is only an ID
			place = e.Holder
		}
		t.Add(e.Path, e.Kind, e.Class, e.Owner, e.Environment, e.Sensitivity, when(e.Changed), when(e.Expires), strings.Join(state, ", "), place)
	}
	return t
}

func inventoryDismiss() *cobra.Command {
	var reason string
	var fields []string
	c := &cobra.Command{
		Use: "dismiss PATH", Short: "Remove the compromised mark of a credential", Args: cli.Positional("PATH"),
		Long: `Remove the compromised mark of a credential whose value has not changed, such as
after a false alarm. A new value clears the mark automatically.

A KV secret stays marked while any field has a leaked value. Use --field for a
field that is not a credential.`,
		Example: `  conclave inventory dismiss secret/app/db --reason 'the paste was a test value'
  conclave inventory dismiss secret/app/db --field region --reason 'not secret'`,
		RunE: func(c *cobra.Command, args []string) error {
			if reason == "" {
				return cli.Usagef("dismissing a mark requires --reason")
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if c.Flags().Changed("field") {
				field, in := strings.Join(fields, ","), &conclavev1.DismissRequest{Reason: reason, Fields: fields}
				if err := cli.Call(c, "write", "sys/inventory/dismiss/"+cli.TrimSlash(args[0]), in, nil); err != nil {
					return err
				}
				return cli.Show(c, map[string]string{"dismissed": args[0], "field": field}, cli.Linef(
					"Dismissed the field %s of %s. Check whether the secret is still marked: %s",
					cli.Printable(field), cli.Printable(args[0]), cli.CommandLine(c, "inventory --compromised")))
			}
			if err := cluster.Dismiss(c.Context(), cli.TrimSlash(args[0]), reason); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"dismissed": args[0]}, cli.Linef("Removed the compromised mark of %s.", cli.Printable(args[0])))
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "why the value is no longer a risk")
	c.Flags().StringArrayVar(&fields, "field", nil, "dismiss only the value of the field with this `name` (repeatable)")
	return c
}
