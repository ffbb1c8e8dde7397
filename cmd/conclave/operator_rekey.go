package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

func rekeyCommand() *cobra.Command {
	return group("rekey", "Put new key shares in the place of the present ones", rekeyStart(), rekeyStatus(), rekeyShare(), rekeyVerify(), rekeyCancel())
}

// ceremonyView is a rekey, a promotion, or a root token that is asked for.
type ceremonyView struct {
	ID         string   `json:"nonce"`
	Started    bool     `json:"started"`
	Starter    string   `json:"starter,omitempty"`
	Shares     uint32   `json:"n,omitempty"`
	Threshold  uint32   `json:"t,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
	Progress   uint32   `json:"progress"`
	Required   uint32   `json:"required"`
	Confirm    string   `json:"verification_nonce,omitempty"`
	Complete   bool     `json:"complete,omitempty"`
	Keys       []string `json:"keys,omitempty"`
	Operator   string   `json:"operator,omitempty"`
	Token      string   `json:"encoded_token,omitempty"`

	// Of a promotion.
	Force bool       `json:"force,omitempty"`
	AsOf  *time.Time `json:"current_as_of,omitempty"`
	// Of the consent to a pairing.
	Purpose string `json:"purpose,omitempty"`
}

func callCeremony(c *cobra.Command, cluster *client.Client, verb, path string, input any) (v ceremonyView, err error) {
	output, err := cluster.Call(c.Context(), verb, path, input)
	if err == nil && len(output) > 0 {
		err = json.Unmarshal(output, &v)
	}
	return v, err
}

func rekeyStart() *cobra.Command {
	var h handout
	c := &cobra.Command{
		Use: "start", Short: "Ask the holders of the key shares to agree to new ones", Args: positional(),
		Long: `Ask the holders of the key shares to agree to new ones: because a holder leaves, a share is lost, or others shall hold them.

Each holder then runs "conclave operator rekey share". The last of them gets the new shares; with --recipient they are encrypted to
their holders. These run "conclave operator rekey verify". Only then do the new shares count, and the old ones end.

A rekey of the cluster revokes all batch tokens. If the shares of a rekey without verification were lost, the holders of the shares before it can agree instead.

With --namespace this is about the shares of a namespace.`,
		Example: `  conclave operator rekey start --shares 5 --threshold 3
  conclave operator rekey start --threshold 2 --recipient age1alice... --recipient age1bob... --recipient age1carol...`,
		RunE: func(c *cobra.Command, _ []string) error {
			if err := h.count(c); err != nil {
				return err
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := callCeremony(c, cluster, "write", "sys/rekey/init", map[string]any{
				"secret_shares": h.shares, "secret_threshold": h.threshold, "recipients": h.recipients, "require_verification": true,
			})
			if err != nil {
				return err
			}
			return show(c, v, sections{v.rekeyFacts(), linef("%d holders of present shares now run:\n  %s", v.Required, hint(c, "operator rekey share --id "+v.ID))})
		},
	}
	h.countFlags(c, "the cluster")
	return c
}

func (v ceremonyView) rekeyFacts() fmt.Stringer {
	if !v.Started {
		return line("No rekey is under way.")
	}
	f := facts{{"Id", v.ID}, {"Begun by", v.Starter}, {"New shares", fmt.Sprintf("%d, of which %d open", v.Shares, v.Threshold)}}
	if len(v.Recipients) > 0 {
		f = append(f, [2]string{"Encrypted to", strings.Join(v.Recipients, "\n")})
	}
	if v.Confirm != "" {
		return append(f, [2]string{"State", "the new shares wait to be confirmed: conclave operator rekey verify --id " + v.Confirm})
	}
	return append(f, [2]string{"State", fmt.Sprintf("%d of %d holders have agreed", v.Progress, v.Required)})
}

// unconfirmedFacts describes the verification that is left after a rekey without one.
func (v ceremonyView) unconfirmedFacts() fmt.Stringer {
	return linef("The last rekey is not confirmed: %d of %d new shares were shown. Their holders run:\n  conclave operator rekey verify --id %s", v.Progress, v.Required, v.ID)
}

func rekeyStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Tell how far a rekey is", Args: positional(), Example: "  conclave operator rekey status",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := callCeremony(c, cluster, "read", "sys/rekey/init", nil)
			if err != nil {
				return err
			}
			if v.Started {
				return show(c, v, v.rekeyFacts())
			}
			// A policy may allow the first request only.
			if last, err := callCeremony(c, cluster, "read", "sys/rekey/verify", nil); err == nil && last.Started {
				return show(c, v, sections{v.rekeyFacts(), last.unconfirmedFacts()})
			}
			return show(c, v, v.rekeyFacts())
		},
	}
}

func rekeyCancel() *cobra.Command {
	return &cobra.Command{
		Use: "cancel", Short: "Cancel a rekey; the present shares stay", Args: positional(), Example: "  conclave operator rekey cancel",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := callCeremony(c, cluster, "delete", "sys/rekey/init", nil); err != nil {
				return err
			}
			return show(c, map[string]bool{"started": false}, line("The present shares stay. Destroy new ones that were made already."))
		},
	}
}

// giving is a holder's part in a ceremony.
type giving struct {
	id string
	// status is where the ceremony is described, for those who may see it, and update takes shares.
	status, update string
	of             string
	needed         func(v ceremonyView) (id string, describe fmt.Stringer)
	// late says that update also takes the shares of a rekey that took effect without verification.
	late bool
}

func (g *giving) flag(c *cobra.Command) {
	c.Flags().StringVar(&g.id, "id", "", "`what` you agree to, as the operator has told you; those with an identity need not name it")
}

// run takes shares until they are enough, or a holder has given the only one on their terminal.
func (g *giving) run(c *cobra.Command) (v ceremonyView, err error) {
	cluster, err := connect(c)
	if err != nil {
		return v, err
	}
	now, err := callCeremony(c, cluster, "read", g.status, nil)
	id, text := g.needed(now)
	if err == nil && id == "" && g.late {
		now, err = callCeremony(c, cluster, "read", g.update, nil)
		id, text = now.ID, now.unconfirmedFacts()
	}
	switch {
	case err == nil && id == "" && g.late:
		return v, fmt.Errorf("no new shares await verification; if the leader restarted or changed, they are void: repeat `%s`", hint(c, "operator rekey share"))
	case err == nil && id == "":
		return v, fmt.Errorf("no share is needed now: `%s status` tells why", c.Parent().CommandPath())
	case err == nil:
		fmt.Fprintln(c.ErrOrStderr(), text)
		if g.id == "" {
			g.id = id
		}
	case !errors.Is(err, client.ErrDenied) && !errors.Is(err, client.ErrUnauthenticated):
		return v, err
	case g.id == "":
		return v, usage("name what you agree to with --id; the operator who has begun it knows it")
	}
	input := newShareInput(c, g.of)
	input.few = "%d of %d " + g.of + " have given their shares; the others can add theirs"
	for {
		share, err := input.read(c)
		if err != nil || share == nil {
			return v, err
		}
		busy.start("waiting for the cluster")
		v, err = callCeremony(c, cluster, "write", g.update, map[string]string{"key": string(share.Expose()), "nonce": g.id})
		share.Wipe()
		switch {
		case errors.Is(err, client.ErrInvalid):
			fmt.Fprintf(c.ErrOrStderr(), "Not accepted: %v\n", err)
			continue
		case err != nil || v.Complete:
			return v, err
		}
		input.accepted(c, true, v.Progress, v.Required)
	}
}

func rekeyShare() *cobra.Command {
	g := giving{status: "sys/rekey/init", update: "sys/rekey/update", of: "present holders", needed: func(v ceremonyView) (string, fmt.Stringer) {
		if v.Confirm != "" {
			return "", nil
		}
		return v.ID, v.rekeyFacts()
	}}
	var out string
	c := &cobra.Command{
		Use: "share", Short: "Agree to a rekey with your key share", Args: positional(),
		Long: `Agree to a rekey with your key share. It asks for the share; in scripts they are lines of standard input. End it with Ctrl-C after yours.

Whoever gives the last share that it takes gets the new ones, in files with --out.`,
		Example: `  conclave operator rekey share
  cat share-1 share-2 share-3 | conclave operator rekey share --out new-shares`,
		RunE: func(c *cobra.Command, _ []string) error {
			if _, err := os.Stat(filepath.Join(out, "share-1")); out != "" && err == nil {
				return usage("%s has key shares already: name another folder with --out", out)
			}
			v, err := g.run(c)
			if err != nil || !v.Complete {
				return err
			}
			return v.handOut(c, out)
		},
	}
	g.flag(c)
	c.Flags().StringVar(&out, "out", "", "`folder` to write the new shares to, a file each")
	return c
}

// handOut gives the new shares to whoever has given the last of the present ones.
func (v ceremonyView) handOut(c *cobra.Command, out string) error {
	next := linef("Give each to its new holder. The present shares count until %d of these are confirmed:\n  %s", v.Threshold, hint(c, "operator rekey verify --id "+v.Confirm))
	if v.Confirm == "" { // the rekey was started without verification
		next = linef("The new shares are valid now. Give each to its new holder. Keep the old shares until %d of the new ones are confirmed:\n  %s", v.Threshold, hint(c, "operator rekey verify"))
	}
	h := handout{out: out, shares: v.Shares, threshold: v.Threshold, recipients: v.Recipients}
	files, err := h.prepare()
	if err == nil && len(files) > 0 {
		var contents [][]byte
		for _, key := range v.Keys {
			contents = append(contents, []byte(key))
		}
		if err = files.write(contents...); err == nil {
			v.Keys = nil
			return show(c, v, sections{linef("The %d new shares are in %s.", v.Shares, out), next})
		}
	}
	text := sections{}
	for i, key := range v.Keys {
		text = append(text, linef("Share %d:\n%s", i+1, key))
	}
	return errors.Join(err, show(c, v, append(text, next)))
}

func rekeyVerify() *cobra.Command {
	g := giving{status: "sys/rekey/init", update: "sys/rekey/verify", of: "new holders", late: true, needed: func(v ceremonyView) (string, fmt.Stringer) { return v.Confirm, v.rekeyFacts() }}
	c := &cobra.Command{
		Use: "verify", Short: "Confirm your new key share, so that the new ones count", Args: positional(),
		Long: `Confirm your new key share. Once as many are confirmed as it takes to open the cluster, the new shares count and the old ones end.
After a rekey without verification the new shares are valid already; confirming them clears the alarm.
It asks for the share; in scripts they are lines of standard input.`,
		Example: `  conclave operator rekey verify
  cat new-shares/share-[123] | conclave operator rekey verify`,
		RunE: func(c *cobra.Command, _ []string) error {
			v, err := g.run(c)
			if err != nil || !v.Complete {
				return err
			}
			return show(c, v, line("The new shares count from now on. The old ones open only old snapshots and disk copies: destroy them once you need none of these."))
		},
	}
	g.flag(c)
	return c
}
