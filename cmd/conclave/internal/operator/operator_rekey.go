package operator

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/seal"
)

const rekeyPath = "sys/rekey/init"

func rekeyCommand() *cobra.Command {
	return cli.Group("rekey", "Generate new key shares", rekeyStart(), rekeyVerify())
}

func rekeyStart() *cobra.Command {
	var h keyshare.Output
	c := &cobra.Command{
		Use: "start", Short: "Start a rekey", Args: cli.Positional(),
		Long: `Start a rekey to replace the key shares, for example when a key holder leaves or
a share is lost. With --namespace, the command rekeys that namespace.

  1. The current key holders run "conclave operator share submit rekey". The last
     one receives the new shares, encrypted if you pass --recipient.
  2. The new key holders run "conclave operator rekey verify". Only then do
     the new shares replace the old ones.

Holders see the threshold, the names and the recipients' fingerprints first.
Without a login, they need the ID that this command prints.

Rekeying the cluster revokes all batch tokens. If the shares from an unverified
rekey were lost, the holders of the previous shares can approve instead.`,
		Example: `  conclave operator rekey start --shares 5 --threshold 3
  conclave operator rekey start --threshold 2 --holder alice --recipient age1alice... --holder bob --recipient age1bob... --holder carol --recipient age1carol...`,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := h.Count(c); err != nil {
				return err
			}
			input := map[string]any{"secret_shares": h.Shares, "secret_threshold": h.Threshold, "recipients": h.Recipients, "require_verification": true}
			if len(h.Holders) > 0 { // nodes of 0.7.0 reject the field
				input["holders"] = h.Holders
			}
			v, err := cli.CallRoute(c, "write", rekeyPath, input, new(ceremonyView))
			if err != nil {
				return err
			}
			return cli.Show(c, v, cli.Sections{v.rekeyFacts(), cli.Linef("Next, %d current key holders must run:\n  %s", v.Required, holderCommand(c, "operator share submit rekey --id "+v.ID))})
		},
	}
	h.CountFlags(c, "the cluster")
	keyshare.HolderFlag(c, &h.Holders)
	return c
}

func (v ceremonyView) rekeyFacts() fmt.Stringer {
	if !v.Started {
		return cli.Line("No rekey is in progress.")
	}
	f := cli.Facts{{"ID", v.ID}, {"Started by", v.Starter}, {"Request", "replace all key shares"}, {"New shares", fmt.Sprintf("%d, threshold %d", v.Shares, v.Threshold)}}
	f = append(f, v.recipientFacts()...)
	if v.Confirm != "" {
		return append(f, [2]string{"State", "the new shares await verification, which has its own ID: conclave operator rekey verify --id " + advice.Quote(v.Confirm)})
	}
	return append(f, [2]string{"State", fmt.Sprintf("%d of %d key shares provided; no new shares await verification", v.Progress, v.Required)})
}

// recipientFacts say who gets each new share of a rekey.
func (v ceremonyView) recipientFacts() (f cli.Facts) {
	if len(v.Recipients) == 0 {
		return cli.Facts{{"Holders", listHolders(v.Holders)}, {"Encrypted to", "nobody: the holder who approves last sees all new shares"}}
	}
	for i, recipient := range v.Recipients {
		f = append(f, [2]string{"Share " + cli.Printable(v.Holders.Label(i+1)), "encrypted to " + seal.Fingerprint(recipient)})
	}
	return f
}

// unconfirmedFacts describes the verification that is left after a rekey without one.
func (v ceremonyView) unconfirmedFacts() fmt.Stringer {
	return cli.Linef("The last rekey is not verified: %d of %d new shares provided. The new key holders must run:\n  conclave operator rekey verify --id %s", v.Progress, v.Required, advice.Quote(v.ID))
}

func rekeyStatus(c *cobra.Command) error {
	v, err := readCeremony(c, rekeyPath)
	if err != nil {
		return err
	}
	if v.Started {
		return cli.Show(c, v, v.withShares(v.rekeyFacts()))
	}
	// A policy may allow the first request only.
	if last, err := cli.CallRoute(c, "read", "sys/rekey/verify", nil, new(ceremonyView)); err == nil && last.Started {
		return cli.Show(c, v, cli.Sections{v.rekeyFacts(), last.unconfirmedFacts()})
	}
	return cli.Show(c, v, v.rekeyFacts())
}

func rekeyCancel(c *cobra.Command) error {
	return cancelCeremony(c, rekeyPath,
		"Canceled the rekey. The key shares from before it stay active. Any shares that it generated are not valid.\n"+checkShareHint(c),
		"No rekey is in progress, so there was nothing to cancel. No key share has changed.\n"+checkShareHint(c))
}

// checkShareHint names the command that gives the server's verdict on a share.
func checkShareHint(c *cobra.Command) string {
	command := cli.CommandLine(c, "operator share verify")
	if namespaceOf(c) != "" {
		command = holderCommand(c, "operator rekey verify")
	}
	return "To check whether a share is active, run `" + command + "`."
}

// holderCommand is a command for the holders of the cluster's or the namespace's shares.
func holderCommand(c *cobra.Command, command string) string {
	if namespace := namespaceOf(c); namespace != "" {
		command += " --namespace " + advice.Quote(namespace)
	}
	return cli.CommandLine(c, command)
}

func namespaceOf(c *cobra.Command) string {
	config, _ := cli.Config(c) // the request reports the error
	return config.Namespace
}

func rekeyShare(c *cobra.Command) error {
	g := giving{status: rekeyPath, update: "sys/rekey/update", of: "current key holders", needed: func(v *ceremonyView) (string, fmt.Stringer) {
		if v.Confirm != "" {
			return "", nil
		}
		return v.ID, v.rekeyFacts()
	}}
	out, _ := c.Flags().GetString("out")
	for _, name := range []string{"share-1", "share-1.age"} {
		if _, err := os.Stat(filepath.Join(out, name)); out != "" && err == nil {
			return cli.Usagef("%s already contains key shares; choose another directory with --out", out)
		}
	}
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	return v.handOut(c, out)
}

// handOut gives the new shares to whoever has given the last of the present ones.
func (v ceremonyView) handOut(c *cobra.Command, out string) error {
	next := cli.Linef("Give each share to its new holder. The current shares stay valid until %d new shares are verified:\n  %s", v.Threshold, holderCommand(c, "operator rekey verify --id "+v.Confirm))
	if v.Confirm == "" { // a server of 0.7.0 has accepted a rekey without verification
		next = cli.Linef("The new shares are now valid. Give each share to its new holder. Keep the old shares until %d new shares are verified:\n  %s", v.Threshold, holderCommand(c, "operator rekey verify"))
	}
	h := keyshare.Output{Out: out, Shares: v.Shares, Threshold: v.Threshold, Recipients: v.Recipients}
	files, err := h.Prepare()
	if err == nil && len(files) > 0 {
		var contents [][]byte
		for _, key := range v.Keys {
			contents = append(contents, []byte(key))
		}
		if err = files.Write(contents...); err == nil {
			v.Keys = nil
			return cli.Show(c, v, cli.Sections{cli.Linef("Wrote %d new key shares to %s.", v.Shares, out), cli.Facts{{"Holders", listHolders(v.Holders)}}, next})
		}
	}
	text := cli.Sections{}
	for i, key := range v.Keys {
		text = append(text, cli.Linef("Share %s:\n%s", cli.Printable(v.Holders.Label(i+1)), key))
	}
	return errors.Join(err, cli.Show(c, v, append(text, next)))
}

func rekeyVerify() *cobra.Command {
	g := giving{status: rekeyPath, update: "sys/rekey/verify", of: "new key holders", verifies: true, needed: func(v *ceremonyView) (string, fmt.Stringer) { return v.Confirm, v.rekeyFacts() }}
	c := &cobra.Command{
		Use: "verify", Short: "Verify your new key share to complete a rekey", Args: cli.Positional(),
		Long: `Verify your new key share to complete a rekey. Once the threshold number of new
shares is verified, they replace the old shares. If an earlier release has
replaced the shares without verification, verifying them clears the alarm.

If no new shares await verification, the command reports whether your share is
active, and exits with code 2.

The command shows the terms of the rekey, and prompts for the share. In scripts,
pass shares on standard input, one per line.`,
		Example: `  conclave operator rekey verify
  cat new-shares/share-[123] | conclave operator rekey verify`,
		RunE: func(c *cobra.Command, _ []string) error {
			v, err := g.run(c)
			if err != nil || !v.Complete {
				return err
			}
			return cli.Show(c, v, cli.Line("The new key shares are now active. The old shares only decrypt old snapshots and disk copies; destroy them when you no longer need those."))
		},
	}
	addIDFlag(c)
	return c
}
