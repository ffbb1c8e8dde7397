package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const promotionPath = "sys/dr/promote/attempt"

func drPromoteCommand() *cobra.Command {
	return group("promote", "Make the follower the primary, once its key holders have agreed", promoteStart(), promoteStatus(), promoteShare(), promoteCancel())
}

func (v ceremonyView) promotionFacts(c *cobra.Command) fmt.Stringer {
	if !v.Started {
		return linef("No key share is asked for. '%s' shows a promotion that is agreed.", hint(c, "operator dr status"))
	}
	kind := "planned: the primary hands over, and nothing is lost"
	if v.Force && v.AsOf != nil {
		kind = "forced: writes since " + toTheSecond(*v.AsOf) + " may be lost"
	} else if v.Force {
		kind = "forced: this cluster serves its former data, and all writes at the other cluster are lost"
	}
	return facts{{"Id", v.ID}, {"Begun by", v.Starter}, {"Promotion", kind}, {"State", fmt.Sprintf("%d of %d holders have agreed", v.Progress, v.Required)}}
}

func promoteStart() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "start", Short: "Ask the key holders of the follower to agree to its promotion", Args: positional(),
		Long: `Ask the key holders of the follower to agree to its promotion. Each then runs "conclave operator dr promote share".

In a planned switch the primary stops serving, sends what is left, and becomes the follower. With --force the follower is promoted
with what it has, and the former primary is fenced as soon as the two reach each other. --force also promotes a fenced cluster
whose successor is lost.`,
		Example: `  conclave operator dr promote start
  conclave operator dr promote start --force`,
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := callCeremony(c, cluster, "write", promotionPath, map[string]bool{"force": force})
			if err != nil {
				return err
			}
			if force {
				warnOfSuccessor(c, cluster)
			} else {
				warnOfLink(c, cluster)
			}
			return show(c, v, sections{v.promotionFacts(c), linef("%d holders now run:\n  %s", v.Required, hint(c, "operator dr promote share --id "+v.ID))})
		},
	}
	c.Flags().BoolVar(&force, "force", false, "promote without the primary; writes that have not arrived are lost")
	return c
}

func promoteStatus() *cobra.Command {
	return &cobra.Command{
		Use: "status", Short: "Tell how many holders have agreed", Args: positional(), Example: "  conclave operator dr promote status",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			v, err := callCeremony(c, cluster, "read", promotionPath, nil)
			if err != nil {
				return err
			}
			return show(c, v, v.promotionFacts(c))
		},
	}
}

func promoteCancel() *cobra.Command {
	return &cobra.Command{
		Use: "cancel", Short: "Cancel a promotion that is not done yet", Args: positional(),
		Long:    "Cancel a promotion that is not done yet. A primary that has stopped for it serves again as soon as the follower reaches it.",
		Example: "  conclave operator dr promote cancel",
		RunE:    func(c *cobra.Command, _ []string) error { return changeDR(c, "delete", promotionPath, nil) },
	}
}

func promoteShare() *cobra.Command {
	g := giving{status: promotionPath, update: "sys/dr/promote/update", of: "holders"}
	c := &cobra.Command{
		Use: "share", Short: "Agree to the promotion with your key share of the follower", Args: positional(),
		Long: `Agree to the promotion with your key share of the follower. It asks for the share; in scripts they are lines of standard input.
End it with Ctrl-C after yours. It ends with code 2 while shares are missing. After the last one it waits until the cluster is the primary, at most for --timeout.`,
		Example: `  conclave operator dr promote share
  cat share-1 share-2 share-3 | conclave operator dr promote share`,
		RunE: func(c *cobra.Command, _ []string) error {
			v, err := g.run(c)
			if err != nil || !v.Complete {
				return err
			}
			return awaitPromotion(c)
		},
	}
	g.needed = func(v ceremonyView) (string, fmt.Stringer) { return v.ID, v.promotionFacts(c) }
	g.flag(c)
	return c
}

// awaitPromotion waits as long as --timeout says. The promotion goes on without the command.
func awaitPromotion(c *cobra.Command) error {
	cluster, err := connect(c)
	if err != nil {
		return err
	}
	limit, _ := c.Flags().GetDuration("timeout")
	busy.start("promoting")
	for began, told := time.Now(), false; ; {
		v, err := readDR(c.Context(), cluster)
		switch {
		case errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnauthenticated):
			return show(c, map[string]bool{"complete": true}, linef("The holders have agreed. An operator sees the outcome with '%s'.", hint(c, "operator dr status")))
		case err != nil:
			return err
		case v.Role == "primary":
			return show(c, v, linef("The cluster is the primary, in epoch %d. Point the clients at it.", v.Epoch))
		case v.Promotion == "":
			return fmt.Errorf("the promotion was cancelled; see '%s'", hint(c, "operator dr status"))
		case !told && (v.Promotion == "planned" && !v.Connected || time.Since(began) > 2*time.Second):
			told = true
			c.PrintErrf("The holders have agreed. Waiting up to %s for %s.\n", limit, v.awaited())
			busy.start("promoting")
		case time.Since(began) > limit || !sleep.For(c.Context(), 100*time.Millisecond):
			return v.stillWaits(c)
		}
	}
}

// awaited is what an agreed promotion waits for.
func (v drView) awaited() string {
	if v.Promotion == "forced" {
		return "this cluster to apply the changes that it has received"
	}
	return "the primary to hand over (link " + printable(v.link()) + ")"
}

func (v drView) stillWaits(c *cobra.Command) error {
	text := fmt.Sprintf("the promotion still waits for %s. It goes on without this command, until '%s' ends it",
		v.awaited(), hint(c, "operator dr promote cancel"))
	if v.Promotion == "planned" {
		text += ". If the primary is lost, run '" + hint(c, "operator dr promote start --force") + "'"
	}
	return errors.New(text)
}

// usualLag is the most that a follower shows while its link works, with a margin.
const usualLag = 5 * time.Second

// warnOfLink tells that a planned switch would wait, before the holders are called for it.
func warnOfLink(c *cobra.Command, cluster *client.Client) {
	v, err := readDR(c.Context(), cluster)
	if err != nil || v.Lag == nil {
		return
	}
	if lag := time.Duration(*v.Lag) * time.Second; !v.Connected || lag > usualLag {
		warn(c, fmt.Sprintf("the primary may be unreachable (lag %s, link %s), and a planned switch waits for it. If the primary is lost, run '%s' and then '%s'",
			span.String(lag), v.link(), hint(c, "operator dr promote cancel"), hint(c, "operator dr promote start --force")))
	}
}

// warnOfSuccessor warns that the promotion of a fenced cluster would replace a running primary.
func warnOfSuccessor(c *cobra.Command, cluster *client.Client) {
	if v, err := readDR(c.Context(), cluster); err == nil && v.Connected && (v.Role == "fenced" || v.Kept) {
		warn(c, fmt.Sprintf("the successor of this cluster is running. This promotion will fence it and lose its writes. To keep it, run '%s'",
			hint(c, "operator dr promote cancel")))
	}
}
