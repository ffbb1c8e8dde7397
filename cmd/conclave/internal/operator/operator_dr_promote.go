package operator

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/snapshot"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

const promotionPath = "sys/dr/promote/attempt"

func drPromoteCommand() *cobra.Command {
	return cli.Group("promote", "Fail over to the follower, with approval by its key holders", promoteStart())
}

func (v ceremonyView) promotionFacts(c *cobra.Command) fmt.Stringer {
	if !v.Started {
		return cli.Linef("No promotion is waiting for key shares. Run '%s' to see an approved promotion.", cli.CommandLine(c, "operator dr status"))
	}
	kind := "planned: the primary hands over without data loss"
	if v.Force && v.AsOf != nil {
		kind = "forced: writes since " + cli.FormatTime(*v.AsOf) + " may be lost"
	} else if v.Force {
		kind = "forced: this cluster serves its former data, and all writes at the other cluster are lost"
	}
	if v.Force {
		kind += "; only operators are served until one confirms"
	}
	return cli.Facts{{"ID", v.ID}, {"Started by", v.Starter}, {"Promotion", kind}, {"State", fmt.Sprintf("%d of %d key shares provided", v.Progress, v.Required)}}
}

func promoteStart() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "start", Short: "Start a promotion of the follower", Args: cli.Positional(),
		Long: `Start a promotion of the follower. The follower's key holders then approve it
with "conclave operator share submit promote".

In a planned failover, the primary stops serving, replicates its remaining
writes and becomes the follower. With --force, the follower is promoted with the
data that it has, and serves only operators until "conclave operator confirm".
The former primary is fenced when the clusters reconnect.

--force also promotes a fenced cluster if the new primary is lost.`,
		Example: `  conclave operator dr promote start
  conclave operator dr promote start --force`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			v, err := cli.CallRoute(c, "write", promotionPath, map[string]bool{"force": force}, new(ceremonyView))
			if err != nil {
				return err
			}
			if force {
				warnOfSuccessor(c, cluster)
			} else {
				warnOfLink(c, cluster)
			}
			warnOfOlderPrimary(c, cluster)
			c.PrintErrln("Saved contexts, and service tokens that were created after the pairing, follow the failover. Other clients need the new address and CA.")
			return cli.Show(c, v, cli.Sections{v.promotionFacts(c), cli.Linef("Next, %d key holders must run:\n  %s", v.Required, cli.CommandLine(c, "operator share submit promote --id "+advice.Quote(v.ID)))})
		}),
	}
	c.Flags().BoolVar(&force, "force", false, "promote without the primary; unreplicated writes are lost")
	return c
}

func promoteCancel(c *cobra.Command) error {
	return changeDR(c, "delete", promotionPath, nil)
}

func promoteShare(c *cobra.Command) error {
	g := giving{status: promotionPath, update: "sys/dr/promote/update", of: "key holders"}
	g.needed = func(v *ceremonyView) (string, fmt.Stringer) { return v.ID, v.promotionFacts(c) }
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	return awaitPromotion(c, v)
}

// awaitPromotion waits as long as --timeout says. The promotion goes on without the command.
func awaitPromotion(c *cobra.Command, approved *ceremonyView) error {
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	limit, _ := c.Flags().GetDuration("timeout")
	cli.Spinner.Start("promoting")
	for began, told := time.Now(), false; ; {
		v, err := readDR(c.Context(), cluster)
		switch {
		case approved.Force && isNoOperator(err):
			return cli.Show(c, map[string]bool{"complete": true}, cli.Sections{cli.Line("The promotion is approved."), stepsAfterForce(c)})
		case isNoOperator(err):
			return cli.Show(c, map[string]bool{"complete": true}, cli.Linef("The promotion is approved. An operator can check the result with '%s'.", cli.CommandLine(c, "operator dr status")))
		case err != nil:
			return err
		case v.Role == "primary" && approved.Force:
			return finishForced(c, cluster, v)
		case v.Role == "primary":
			return cli.Show(c, v, cli.Linef("The cluster is now the primary, in epoch %d. Point your clients to it.", v.Epoch))
		case v.Promotion == "":
			return fmt.Errorf("the promotion was canceled; see '%s'", cli.CommandLine(c, "operator dr status"))
		case !told && (v.Promotion == "planned" && !v.Connected || time.Since(began) > 2*time.Second):
			told = true
			c.PrintErrf("The promotion is approved. Waiting up to %s for %s.\n", limit, v.awaited())
			cli.Spinner.Start("promoting")
		case time.Since(began) > limit || !sleep.For(c.Context(), 100*time.Millisecond):
			return v.stillWaits(c)
		}
	}
}

// isNoOperator reports whether the caller was rejected, also by the hold of a forced promotion.
func isNoOperator(err error) bool {
	return errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrPrecondition)
}

// awaited is what an agreed promotion waits for.
func (v drView) awaited() string {
	if v.Promotion == "forced" {
		return "this cluster to apply the changes that it has received"
	}
	return "the primary to hand over (link " + cli.Printable(v.link()) + ")"
}

func (v drView) stillWaits(c *cobra.Command) error {
	text := fmt.Sprintf("the promotion is still waiting for %s. It continues in the background; to cancel it, run '%s'",
		v.awaited(), cli.CommandLine(c, "operator share cancel promote"))
	if v.Promotion == "planned" {
		text += ". If the primary is lost, run '" + cli.CommandLine(c, "operator dr promote start --force") + "'"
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
		cli.Warn(c, fmt.Sprintf("the primary may be unreachable (lag %s, link %s), and a planned failover waits for it. If the primary is lost, run '%s' and then '%s'",
			span.String(lag), v.link(), cli.CommandLine(c, "operator share cancel promote"), cli.CommandLine(c, "operator dr promote start --force")))
	}
}

// warnOfOlderPrimary warns that the primary could not follow this cluster after a promotion.
func warnOfOlderPrimary(c *cobra.Command, cluster *client.Client) {
	v, err := readDR(c.Context(), cluster)
	if err != nil || v.PartnerFormat == 0 {
		return
	}
	if v.PartnerFormat < v.Format {
		cli.Warn(c, fmt.Sprintf("the other cluster has storage format %d, and this one has %d. After the failover, it receives no writes until you upgrade all its nodes",
			v.PartnerFormat, v.Format))
	}
}

// warnOfSuccessor warns that the promotion of a fenced cluster would replace a running primary.
func warnOfSuccessor(c *cobra.Command, cluster *client.Client) {
	if v, err := readDR(c.Context(), cluster); err == nil && v.Connected && (v.Role == "fenced" || v.Kept) {
		cli.Warn(c, fmt.Sprintf("the new primary is running. This promotion will fence it and lose its writes. To keep it, run '%s'",
			cli.CommandLine(c, "operator share cancel promote")))
	}
}

// finishForced names the lost period. At a terminal, it leads through the replay to the
// confirmation.
func finishForced(c *cobra.Command, cluster *client.Client, v drView) error {
	loss, err := cluster.LostWrites(c.Context())
	for _, period := range loss.GetUnknown() {
		cli.Warn(c, period)
	}
	promoted := cli.Linef("The cluster is now the primary, in epoch %d.", v.Epoch)
	if err != nil || !cli.MayAsk(c) || cli.Format(c) != "table" {
		return cli.Show(c, v, cli.Sections{promoted, stepsAfterForce(c)})
	}
	c.PrintErrf("%sIt serves only operators until you confirm.\n", promoted)
	if loss.Since != nil { // otherwise the replay needs --since
		err = snapshot.OfferReplay(c, cluster, loss)
	}
	if err == nil {
		err = confirmHold(c, func(question string) error { return cli.AskToContinue(c, question) })
	}
	if err != nil {
		c.PrintErrln(stepsAfterForce(c))
	}
	if errors.Is(err, cli.ErrDeclined) { // the promotion is done
		return nil
	}
	return err
}

func stepsAfterForce(c *cobra.Command) cli.Line {
	return cli.Linef("Only operators are served until one of them confirms. Skip the replay if the logs are unavailable:\n  %s\n  %s",
		cli.CommandLine(c, "operator lost-writes replay --audit DIR"), cli.CommandLine(c, "operator confirm"))
}
