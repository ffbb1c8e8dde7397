package generic

import (
	"encoding/json"
	"errors"
	"os"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

const genericHelp = `

The read, write, list and delete commands work on any API path: secrets engines
at their mount paths, auth methods under auth/, and the system backend under
sys/. Paths and fields are the same as in Vault. Run "conclave path-help PATH"
to see them.`

// Commands reach every path, also those that have no command of their own.
func Commands() []*cobra.Command {
	read := generic("read", "PATH", "Read data from an API path", `  conclave read auth/approle/role/billing
  ROLE_ID=$(conclave read auth/approle/role/billing/role-id --field role_id)`)
	list := generic("list", "PATH", "List the keys under an API path", "  conclave list auth/approle/role")
	write := generic("write", "PATH [VALUE]...", "Write data to an API path", `  conclave write auth/approle/role/billing token_policies=billing token_ttl=1h
  conclave write auth/jwt/config jwks_url=https://issuer.example/keys bound_issuer=https://issuer.example
  conclave write auth/userpass/users/alice password           # prompts for the password`)
	write.Long += "\n\n" + cli.ValuesHelp + "\n\nWrite lists as a,b and maps as k=v,k=v. If a value contains a comma, repeat the key instead: metadata=a=1,2 metadata=b=3." +
		"\n\nIf an item of a batch fails, the command prints all results, and exits with code 2."
	remove := generic("delete", "PATH", "Delete data at an API path", "  conclave delete auth/approle/role/billing --yes")
	return []*cobra.Command{cli.WithStale(read), cli.WithStale(list), cli.WithIdempotencyKey(write), cli.WithIdempotencyKey(cli.WithYes(remove))}
}

func generic(verb, use, short, example string) *cobra.Command {
	var field string
	var wrap cli.Duration
	c := &cobra.Command{
		Use: verb + " " + use, Short: short, Long: short + "." + genericHelp, Example: example,
		Args: cli.Positional(strings.Fields(use)...),
		RunE: func(c *cobra.Command, args []string) error {
			input, err := cli.ReadInput(c, args[1:])
			if err != nil {
				return err
			}
			path := cli.TrimSlash(args[0])
			if verb == "delete" {
				if err := cli.Confirm(c, "This deletes the data at %s.", cli.Printable(path)); err != nil {
					return err
				}
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			if wrap != 0 {
				return cli.ShowWrapped(c, cluster, wrap, verb, path, input, field)
			}
			text, err := json.Marshal(input)
			if err != nil {
				return err
			}
			r, err := cluster.Generic().Call(cli.IdempotentContext(c), &conclavev1.CallRequest{Verb: verb, Path: path, Input: text})
			if err != nil {
				return err
			}
			// The cluster accepts the sign-off of an unknown instance, whose reads may arrive
			// later.
			if verb == "delete" && strings.HasPrefix(path, "sys/instances/") && len(r.GetWarnings()) > 0 {
				return errors.New("nothing was deleted; if a rotation waits for the instance, see 'conclave rotation finish --help'")
			}
			if verb == "list" && len(args) == 1 {
				if r.Output, err = cluster.AllPages(c.Context(), path, r.GetOutput()); err != nil {
					return err
				}
			}
			if verb == "list" && field == "" {
				return cli.ShowList(c, r.GetOutput())
			}
			if verb == "read" && field == "" && cli.Format(c) == "table" {
				if body := document(r.GetOutput(), term.IsTerminal(int(os.Stdout.Fd()))); body != nil {
					_, err := c.OutOrStdout().Write(body)
					return err
				}
			}
			output, err := cli.WithLease(r.GetOutput(), r.GetLease())
			if err != nil {
				return err
			}
			if field == "" && verb != "read" && (len(output) == 0 || string(output) == "{}") {
				done := map[string]string{"write": "Wrote data to %s.", "delete": "Deleted the data at %s."}[verb]
				return cli.Show(c, cli.Object{}, cli.Linef(done, cli.Printable(path)))
			}
			if err := cli.ShowResponse(c, "the response from "+path, output, field); err != nil || verb != "write" {
				return err
			}
			return cli.FailedItems(output)
		},
	}
	if verb != "delete" {
		c.Flags().StringVar(&field, "field", "", "print only this `field`")
		cli.WrapFlag(c, &wrap)
	}
	return c
}
