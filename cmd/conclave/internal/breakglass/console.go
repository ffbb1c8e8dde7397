package breakglass

import (
	"context"
	"errors"
	"sync"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// SignForConsole returns a function that signs an order after showing it in the terminal, so that
// the browser alone can never approve one.
func SignForConsole(c *cobra.Command, cluster *client.Client) func(context.Context, string) error {
	r := responder{cluster.BreakGlass(), c, cluster}
	var terminal sync.Mutex
	return func(ctx context.Context, id string) error {
		if !terminal.TryLock() {
			return errors.New("the terminal is still asking about an order; respond there first")
		}
		defer terminal.Unlock()
		o, err := r.Order(ctx, id)
		if err != nil {
			return err
		}
		text, err := r.signingText(o)
		if err != nil {
			return err
		}
		if yes, _ := cli.AskYesNo(c, text+"\nContinue?"); !yes {
			return cli.ErrDeclined
		}
		return r.sign(o)
	}
}
