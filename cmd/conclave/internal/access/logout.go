package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// LogoutCommand returns "conclave logout".
func LogoutCommand() *cobra.Command {
	in, revoke := new(conclavev1.RevokeLoginsRequest), false
	c := cli.WithYes(&cobra.Command{
		Use: "logout", Short: "Delete a saved context and its credentials", Args: cli.Positional(),
		Long: `Delete a saved context and its credentials. The cluster's addresses and CA, and
your username, are kept for the next "conclave login".

With --others or --id, stay logged in, and revoke logins on other machines.
"conclave whoami" lists them.`,
		Example: "  conclave logout\n  conclave logout --revoke\n  conclave logout --others",
		RunE: func(c *cobra.Command, _ []string) error {
			if in.Others || c.Flags().Changed("id") {
				return revokeLogins(c, in)
			}
			return logOut(c, cli.ContextName(c), revoke)
		},
	})
	c.Flags().BoolVar(&revoke, "revoke", false, "also revoke this login's token, with its leases")
	c.Flags().BoolVar(&in.Others, "others", false, "revoke all your other logins, with their leases")
	c.Flags().StringVar(&in.Id, "id", "", "revoke the login with this `ID`, with its leases")
	c.MarkFlagsMutuallyExclusive("revoke", "others", "id")
	return c
}

func revokeLogins(c *cobra.Command, in *conclavev1.RevokeLoginsRequest) error {
	r, err := cli.CallRoute(c, "write", "sys/people/self/revoke", in, new(conclavev1.RevokeLoginsResponse))
	if err != nil {
		return fmt.Errorf("your other logins may still work: %w", err)
	}
	text := fmt.Sprintf("Revoked %d logins and their leases.", r.Revoked)
	if r.Revoked == 1 {
		text = "Revoked 1 login and its leases."
	}
	return cli.ShowMessage(c, r, cli.Line(text+"\n"+cli.Printable(strings.Join(r.Remains, " "))))
}

// logOut never revokes a pasted token, which others may have too.
func logOut(c *cobra.Command, name string, revoke bool) error {
	old, _ := client.ReadContext(name) // a damaged context is deleted too
	if revoke && old.Login == nil {
		return cli.Usagef("--revoke applies only to the login of a person; see `conclave token revoke` and `conclave operator cert revoke`")
	}
	if holder := holderOf(old); holder != "" {
		if err := cli.Confirm(c, "This deletes the key of %s, which may be its only copy.", cli.Printable(holder)); err != nil {
			return err
		}
	}
	if !revoke && old.Login != nil && cli.MayAsk(c) {
		revoke, _ = cli.AskYesNo(c, "Also revoke the token, with the leases of the programs that use it?")
	}
	var failure error
	if revoke {
		failure = revokeToken(c, old)
	}
	if err := errors.Join(keepCluster(name, old), deleteContext(c, name, revoke && failure == nil)); err != nil || failure == nil {
		return err
	}
	return fmt.Errorf("the token was not revoked, and a copy still works; log in again, and run `conclave logout --others`: %w", failure)
}

func revokeToken(c *cobra.Command, config client.Config) error {
	cli.ApplyTimeout(c, &config)
	cluster, err := client.New(config)
	if err != nil {
		return err
	}
	defer cluster.Close()
	_, err = cluster.Call(c.Context(), "write", "auth/token/revoke-self", nil)
	if errors.Is(err, client.ErrUnauthenticated) { // it has ended already
		return nil
	}
	return err
}

// clusterFile has what a login needs besides credentials. Only "conclave login" reads it.
func clusterFile(name string) (string, error) {
	file, err := client.ContextFile(name)
	return file + ".cluster", err
}

func keepCluster(name string, old client.Config) error {
	file, err := clusterFile(name)
	if err != nil || len(old.CA) == 0 {
		return err
	}
	text, _ := json.Marshal(client.Config{Addresses: old.Addresses, CA: old.CA, Cluster: old.Cluster, Namespace: old.Namespace, Login: old.Login}) // it has only data
	return private.Replace(file, text)
}

// keptCluster is zero unless a logout has left one.
func keptCluster(name string) (config client.Config) {
	file, _ := clusterFile(name)
	text, _ := textfile.Read(file)
	_ = json.Unmarshal(text, &config)
	return config
}

func deleteContext(c *cobra.Command, name string, isRevoked bool) error {
	file, err := client.ContextFile(name)
	if err != nil {
		return err
	}
	old, err := client.ReadContext(name)
	if err := client.RemoveContext(name); err != nil { // caches can outlast a file that was deleted by hand
		return err
	}
	if errors.Is(err, client.ErrNotFound) {
		return cli.Show(c, map[string]string{}, cli.Linef("No context exists at %s.", file))
	}
	text := "Deleted the context " + file + "."
	if len(old.Certificate) > 0 {
		text += " Its certificate is still valid; revoke it with `conclave operator cert revoke`."
	}
	if isRevoked {
		text += " Revoked its token and leases."
	} else if old.Login != nil {
		text += " A copy of its token stays valid until it expires."
	}
	if cli.HasOperatorContext(name, old) {
		text += " Your operator key remains in the context " + cli.OperatorContextOf(name) + "."
	}
	return cli.Show(c, map[string]string{"context": file}, cli.Line(text))
}
