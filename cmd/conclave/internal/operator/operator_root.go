package operator

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/seal"
)

const rootPath = "sys/generate-root/attempt"

func rootTokenCommand() *cobra.Command {
	return cli.Group("generate-root", "Generate a root token with approval by the key holders", rootStart())
}

func (v ceremonyView) rootFacts() fmt.Stringer {
	if !v.Started {
		return cli.Line("No root token generation is in progress.")
	}
	to := "a one-time password that the starter has"
	if v.Recipient != "" {
		to = seal.Fingerprint(v.Recipient)
	}
	return cli.Facts{
		{"ID", v.ID},
		{"Started by", v.Starter},
		{"Request", "generate a root token, which has full access for one day"},
		{"Root token for", v.Operator},
		{"Encrypted to", to},
		{"State", fmt.Sprintf("%d of %d key shares provided", v.Progress, v.Required)},
	}
}

func rootStart() *cobra.Command {
	var recipient string
	c := &cobra.Command{
		Use: "start OPERATOR --recipient KEY", Short: "Start generating a root token", Args: cli.Positional("OPERATOR"),
		Long: `Start generating an emergency root token for an operator. The token expires
after one day.

The key holders then run "conclave operator share submit generate-root". The last one
receives the token, encrypted to the operator's age or SSH key. The operator
decrypts it with "age --decrypt".

If no operator can log in, a key holder can start the process. The command then
prompts for a key share instead of a login.`,
		Example: "  conclave operator generate-root start alice --recipient age1alice...",
		RunE: func(c *cobra.Command, args []string) error {
			if recipient == "" {
				return cli.Usagef("specify the age recipient or SSH public key of %s with --recipient; the token is encrypted to it", args[0])
			}
			input := map[string]string{"operator": args[0], "recipient": recipient}
			v, err := cli.CallRoute(c, "write", rootPath, input, new(ceremonyView))
			if isDenied(err) {
				fmt.Fprintln(c.ErrOrStderr(), "You are not logged in as an operator. Enter a key share to start as a key holder.")
				shares := keyshare.NewInput(c, "cluster")
				share, failed := shares.Read(c)
				if failed != nil || share == nil {
					return errors.Join(err, failed)
				}
				defer share.Wipe()
				input["key"] = string(share.Expose())
				v, err = cli.CallRoute(c, "write", "sys/generate-root/holder", input, new(ceremonyView))
			}
			if err != nil {
				return err
			}
			return cli.Show(c, v, cli.Sections{v.rootFacts(), cli.Linef("Next, %d key holders must run:\n  conclave operator share submit generate-root --id %s", v.Required, advice.Quote(v.ID))})
		},
	}
	c.Flags().StringVar(&recipient, "recipient", "", "age recipient or SSH public `key` of the operator")
	return c
}

func rootCancel(c *cobra.Command) error {
	return cancelCeremony(c, rootPath,
		"Canceled root token generation. No token was created.",
		"No root token generation is in progress, so there was nothing to cancel. The token of a completed one stays valid.")
}

func rootShare(c *cobra.Command) error {
	g := giving{
		status: rootPath, update: "sys/generate-root/update", of: "key holders",
		needed: func(v *ceremonyView) (string, fmt.Stringer) { return v.ID, v.rootFacts() },
	}
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	if v.Token == "" {
		return errors.New("the cluster returned no token")
	}
	fmt.Fprintf(c.ErrOrStderr(), "The encrypted token for %s follows. Decrypt it with: age --decrypt -i KEY\n", v.Operator)
	return cli.Show(c, v, cli.Line(v.Token))
}
