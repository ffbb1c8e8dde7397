package operator

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/socket"
)

func operatorRestartGrant() *cobra.Command {
	var dir string
	var wait time.Duration
	c := &cobra.Command{
		Use: "restart-grant", Short: "Request permission to restart the local node", Args: cli.Positional(),
		Long: `Request permission to restart the local node. The Debian package runs this
command before it restarts the service.

The cluster grants the request if all other voters are serving and caught up,
and no other node is restarting. The cluster then stays unsealed, and its peers
unseal the node after the restart. A leader transfers leadership first.

The grant expires when the node is serving again, or after 5 minutes. If the
node must not restart, the command prints the reason and exits with code 2.`,
		Example: `  conclave operator restart-grant && systemctl restart conclave
  conclave operator restart-grant --wait 2m && systemctl restart conclave`,
		RunE: func(c *cobra.Command, _ []string) error {
			cli.Spinner.Start("waiting for this node's turn")
			for end := time.Now().Add(wait); ; time.Sleep(time.Second) {
				err := requestRestart(c, dir)
				if errors.Is(err, client.ErrUnavailable) && time.Now().Before(end) {
					continue
				}
				if err != nil {
					return errors.New(err.Error()) // it says what to do: the addresses are not to blame
				}
				return cli.Show(c, map[string]bool{"granted": true}, cli.Line("This node may restart now."))
			}
		},
	}
	dataDir(c, &dir)
	c.Flags().DurationVar(&wait, "wait", 0, "how long to wait for the grant")
	return c
}

// requestRestart asks a node that runs on this machine. One that belongs to no cluster yet has
// nothing to lose.
func requestRestart(c *cobra.Command, dir string) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	_, err = os.Stat(filepath.Join(dir, "node.json"))
	if _, waits := os.Stat(filepath.Join(dir, "setup.sock")); errors.Is(err, fs.ErrNotExist) && waits == nil {
		return nil
	}
	file := filepath.Join(dir, "node.sock")
	if _, err := os.Stat(file); err != nil {
		return fmt.Errorf("no node is responding in %s: it is not running, it is older than this command, or you lack access to the directory (%w). Restart older nodes manually, one at a time", dir, err)
	}
	node, err := socket.Client(file)
	if err != nil {
		return err
	}
	defer node.Close()
	limit, _ := c.Flags().GetDuration("timeout")
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	if _, err := conclavev1.NewLocalClient(node).RequestRestart(ctx, new(conclavev1.RequestRestartRequest)); err != nil {
		return client.FromStatus(err)
	}
	return nil
}
