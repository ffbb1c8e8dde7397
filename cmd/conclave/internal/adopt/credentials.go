//go:build linux

package adopt

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/adopt"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func rotateCommand() *cobra.Command {
	var o adopt.RotateOptions
	c := cli.WithYes(&cobra.Command{
		Use: "rotate [NAME...]", Short: "Change the exposed database passwords", Args: cli.Positional("[NAME]..."),
		Long: `Have each exposed PostgreSQL or MariaDB account change its own password, from
this server, and verify that the old password is rejected. Adopt all servers
that use a password first. Administrative accounts must be named.

With --account, several names join secrets that have one password: this
server's files then get the value of the first.`,
		Example: `  conclave adopt rotate --service web/shop --env prod
  conclave adopt rotate postgresql-shop --every 30d --service web/shop --env prod
  conclave adopt rotate postgresql-shop --connection shop --service web/shop --env prod
  conclave adopt rotate password password-2 --account mysql://mail@localhost --service web/mail --env prod`,
	})
	c.Flags().StringVar(&o.Connection, "connection", "", "make the account a static role of the connection `[MOUNT/]NAME`")
	c.Flags().StringVar(&o.Account, "account", "", "the `URL` of the password's account, such as mysql://blog@localhost, if its file names none")
	c.Flags().Var((*cli.Duration)(&o.Every), "every", "have the agents repeat the rotation with this period, such as 30d")
	c.Flags().BoolVar(&o.Force, "force", false, "rotate although known users would keep the old password")
	return withHost(c, func(h *adopt.Host, args []string) (*adopt.Report, error) {
		o.Names = args
		x, err := h.PlanRotation(c.Context(), o)
		if err == nil && len(x.Notes) > 0 {
			fmt.Fprint(c.ErrOrStderr(), lines(x.Notes))
			err = cli.Confirm(c, "This changes the passwords in the databases.")
		}
		if err != nil {
			return nil, err
		}
		return x.Apply(c.Context())
	})
}

func replaceCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "replace NAME [SOURCE]", Short: "Store a new value from a credential's issuer", Args: cli.Positional("NAME", "[SOURCE]"),
		Long: `Store and deliver a new value. SOURCE is @FILE, or - for standard input; the
default is a prompt. Then revoke the old value at its issuer, and state that
with --revoked, which reads no value unless you specify SOURCE.`,
		Example: `  conclave adopt replace shop-key @new.key --service web/shop --env prod
  conclave adopt replace shop-key --revoked --service web/shop --env prod`,
	}
	revoked := c.Flags().Bool("revoked", false, "state that the issuer no longer accepts the earlier values")
	return withHost(c, func(h *adopt.Host, args []string) (_ *adopt.Report, err error) {
		var value []byte
		switch {
		case len(args) == 1 && *revoked:
			return h.Replace(c.Context(), args[0], nil, true)
		case len(args) == 1:
			value, err = readValue(c, "New value")
		case args[1] == "-" || strings.HasPrefix(args[1], "@"):
			value, err = cli.ReadBytes(c, args[1])
		default:
			err = cli.Usagef("SOURCE must be @FILE or -, because other users can see arguments")
		}
		if err != nil {
			return nil, err
		}
		return h.Replace(c.Context(), args[0], append([]byte{}, value...), *revoked)
	})
}
