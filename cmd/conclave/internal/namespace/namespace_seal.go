package namespace

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/crypto/secret"
)

func namespaceShares() *cobra.Command {
	var h keyshare.Output
	c := &cobra.Command{
		Use: "shares NAME", Short: "Generate the key shares that unseal a namespace", Args: cli.Positional("NAME"),
		Long: `Generate the key shares that unseal a namespace. You can do this once per
namespace. If the shares cannot be saved, they are discarded and you can run the
command again.

The output is the only copy of the shares. With --recipient, each share is
encrypted to its holder, so the operator never sees it.`,
		Example: `  conclave namespace shares team --threshold 2 --recipient age1alice... --recipient age1bob... --recipient age1carol...
  conclave namespace shares team --out /media/usb`,
		RunE: func(c *cobra.Command, args []string) error { return generateShares(c, &h, cli.TrimSlash(args[0])) },
	}
	h.Flags(c, "the namespace")
	return c
}

type sharesView struct {
	Threshold uint32   `json:"threshold"`
	Shares    []string `json:"shares,omitempty"`
	Files     []string `json:"files,omitempty"`
}

func generateShares(c *cobra.Command, h *keyshare.Output, name string) error {
	if err := h.Check(c); err != nil {
		return err
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	files, err := h.Prepare()
	if err != nil {
		return err
	}
	cli.CatchSIGPIPE()
	path := namespacePath("namespaces-shares", name)
	// A leader of 0.7.0 waits for the confirmation only if it is asked to.
	input := map[string]any{"shares": h.Shares, "threshold": h.Threshold, "recipients": h.Recipients, "require_confirmation": true}
	var made struct {
		Shares       []string `json:"shares"`
		Confirmation string   `json:"confirmation"`
	}
	if err := cli.Request(c.Context(), cluster, "write", path, input, &made); err != nil {
		return errors.Join(err, files.Discard())
	}
	v := sharesView{Threshold: h.Threshold}
	text := cli.Sections{cli.Linef("Any %d of these %d key shares unseal the namespace %s.", h.Threshold, h.Shares, cli.Printable(inside(c, name)))}
	if len(files) > 0 {
		var contents [][]byte
		for i, share := range made.Shares {
			contents = append(contents, []byte(share))
			v.Files = append(v.Files, files[i].Name())
		}
		text = append(text, cli.Linef("Wrote the shares to %s. Give each share to a different person, then delete the files.", h.Out))
		err = files.Write(contents...)
	} else {
		v.Shares = made.Shares
		text = append(text, cli.Line("The shares are shown only once. Give each share to a different person."))
		for n, share := range made.Shares {
			text = append(text, cli.Linef("Share %d:\n%s", n+1, share))
		}
		err = errors.Join(cli.Show(c, v, text), cli.SyncOutput())
	}
	if err != nil {
		return errors.Join(fmt.Errorf("the shares could not be saved and are not valid; run the command again: %w", err), files.Discard())
	}
	if _, err := cluster.Call(c.Context(), "write", path, map[string]string{"confirmation": made.Confirmation}); err != nil {
		return fmt.Errorf("the shares may not be valid; run the command again, and destroy these shares if it generates new ones (%w)", err)
	}
	if len(files) > 0 {
		return cli.Show(c, v, text)
	}
	return nil
}

func namespaceSeal() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "seal NAME", Short: "Seal a namespace until its key holders unseal it", Args: cli.Positional("NAME"),
		Long: `Seal a namespace until its key holders unseal it.

Sealing removes the namespace's keys from the cluster. Its data is then
unreadable, even to an operator who has every disk and the cluster's key shares.
A partitioned node keeps the keys, and can serve stale reads. The command tells
an operator of the cluster which nodes have not confirmed, and then exits with
code 2.

Its leases, such as dynamic database credentials, are revoked first, and the
command waits for that. With --force, they are revoked after the namespace is
unsealed.`,
		RunE: func(c *cobra.Command, args []string) error {
			name := cli.TrimSlash(args[0])
			if err := cli.Confirm(c, "This seals the namespace %s. Only its key holders can unseal it.", cli.Printable(inside(c, name))); err != nil {
				return err
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "write", namespacePath("namespaces-seal", name), forced(force))
			if err != nil {
				return err
			}
			ending := new(endView)
			output, err = ending.await(c, output, func() ([]byte, error) {
				return cluster.Call(c.Context(), "read", namespacePath("namespaces", name), nil)
			})
			if err != nil {
				return err
			}
			n := new(namespaceView)
			if err := json.Unmarshal(output, n); err != nil {
				return err
			}
			text := cli.Sections{cli.Linef("Sealed the namespace %s. Its key holders can unseal it with `conclave namespace unseal`.", cli.Printable(inside(c, name)))}
			nodes := cli.ConfirmedStatus(c).GetConfirmation()
			result := struct {
				*namespaceView
				Confirmation *cli.ConfirmationView `json:"confirmation,omitempty"`
			}{n, cli.ViewConfirmation(nodes)}
			text = append(text, cli.ConfirmationText(nodes))
			if err := cli.Show(c, result, append(text, ending.remains()...)); err != nil || nodes == nil { // only operators learn of the nodes
				return err
			}
			return cli.RequireConfirmation(nodes)
		},
	}
	c.Flags().BoolVar(&force, "force", false, "do not wait for lease revocation; list the accounts that remain until the namespace is unsealed")
	return cli.WithYes(c)
}

func namespaceUnseal() *cobra.Command {
	return &cobra.Command{
		Use: "unseal NAME", Short: "Unseal a namespace with its key shares", Args: cli.Positional("NAME"),
		Long: `Unseal a namespace with its key shares.

The command prompts for shares until the threshold is reached. Key holders can
run it on different machines: enter your share, then press Ctrl-C. In scripts,
pass shares on standard input, one per line.

No login is required. If your context uses the sealed namespace, add --namespace
"".`,
		Example: "  conclave namespace unseal team\n  cat share-1 share-2 share-3 | conclave namespace unseal team",
		RunE:    func(c *cobra.Command, args []string) error { return unsealNamespace(c, cli.TrimSlash(args[0])) },
	}
}

func unsealNamespace(c *cobra.Command, name string) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	shares := keyshare.NewInput(c, "namespace")
	for {
		share, err := shares.Read(c)
		if err != nil {
			return err
		}
		if share == nil {
			continue
		}
		answer, err := giveShare(c, cluster, name, share)
		switch {
		case errors.Is(err, client.ErrInvalid):
			fmt.Fprintf(c.ErrOrStderr(), "Share rejected: %v\n", err)
			continue
		case err != nil:
			return err
		}
		if shares.Accepted(c, answer.Sealed, answer.Progress, answer.Threshold); !answer.Sealed {
			return cli.Show(c, answer, cli.Linef("Unsealed the namespace %s.", cli.Printable(inside(c, name))))
		}
	}
}

type unsealView struct {
	Sealed    bool   `json:"sealed"`
	Progress  uint32 `json:"progress"`
	Threshold uint32 `json:"threshold"`
}

func giveShare(c *cobra.Command, cluster *client.Client, name string, share *secret.Bytes) (answer unsealView, err error) {
	defer share.Wipe()
	cli.Spinner.Start("waiting for the cluster")
	err = cli.Request(c.Context(), cluster, "write", namespacePath("namespaces-unseal", name), map[string]string{"share": string(share.Expose())}, &answer)
	return answer, err
}
