package breakglass

import (
	"context"
	"errors"
	"sync"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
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
		if err := r.confirm(o); err != nil {
			return err
		}
		return r.sign(o)
	}
}
