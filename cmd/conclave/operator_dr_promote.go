package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const promotionPath = "sys/dr/promote/attempt"

func drPromoteCommand() *cobra.Command {
	return group("promote", "Make the follower the primary, once its key holders have agreed", promoteStart(), promoteStatus(), promoteShare(), promoteCancel())
}

func (v ceremonyView) promotionFacts() fmt.Stringer {
	if !v.Started {
		return line("No key share is asked for. 'conclave operator dr status' shows a promotion that is agreed.")
	}
	kind := "planned: the primary hands over, and nothing is lost"
	if v.Force && v.AsOf != nil {
		kind = "forced: writes since " + toTheSecond(*v.AsOf) + " may be lost"
	}
	return facts{{"Id", v.ID}, {"Begun by", v.Starter}, {"Promotion", kind}, {"State", fmt.Sprintf("%d of %d holders have agreed", v.Progress, v.Required)}}
}

func promoteStart() *cobra.Command {
	var force bool
	c := &cobra.Command{
		Use: "start", Short: "Ask the key holders of the follower to agree to its promotion", Args: positional(),
		Long: `Ask the key holders of the follower to agree to its promotion. Each then runs "conclave operator dr promote share".

In a planned switch the primary stops serving, sends what is left, and becomes the follower. With --force the follower is promoted
with what it has, and the former primary is fenced as soon as the two reach each other.`,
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
			return show(c, v, sections{v.promotionFacts(), linef("%d holders now run:\n  conclave operator dr promote share --id %s", v.Required, v.ID)})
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
			return show(c, v, v.promotionFacts())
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
	g := giving{
		status: promotionPath, update: "sys/dr/promote/update", of: "holders",
		needed: func(v ceremonyView) (string, fmt.Stringer) { return v.ID, v.promotionFacts() },
	}
	c := &cobra.Command{
		Use: "share", Short: "Agree to the promotion with your key share of the follower", Args: positional(),
		Long: `Agree to the promotion with your key share of the follower. It asks for the share; in scripts they are lines of standard input.
End it with Ctrl-C after yours. After the last share it waits until the cluster is the primary.`,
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
	g.flag(c)
	return c
}

// promotionTime is how long the command waits. The promotion goes on without it.
const promotionTime = time.Minute

func awaitPromotion(c *cobra.Command) error {
	cluster, err := connect(c)
	if err != nil {
		return err
	}
	busy.start("promoting")
	for end := time.Now().Add(promotionTime); ; {
		v, err := readDR(c, cluster)
		switch {
		case errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrUnauthenticated):
			return show(c, map[string]bool{"complete": true}, line("The holders have agreed. An operator sees the outcome with 'conclave operator dr status'."))
		case err != nil:
			return err
		case v.Role == "primary":
			return show(c, v, linef("The cluster is the primary, in epoch %d. Point the clients at it.", v.Epoch))
		case v.Promotion == "":
			return errors.New("the promotion was cancelled; see 'conclave operator dr status'")
		case time.Now().After(end) || !sleep.For(c.Context(), 100*time.Millisecond):
			return fmt.Errorf("the promotion is agreed and still waits (link: %s); let it go on, or end it with 'conclave operator dr promote cancel'", v.link())
		}
	}
}
