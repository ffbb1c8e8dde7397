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
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

func operatorRestartGrant() *cobra.Command {
	var dir string
	var wait time.Duration
	var accepted bool
	c := &cobra.Command{
		Use: "restart-grant", Short: "Request permission to restart the local node", Args: cli.Positional(),
		Long: `Request permission to restart the local node. The Debian package runs this
command before it restarts the service.

The cluster grants the request if all other voters are serving and caught up,
and no other node is restarting. The cluster then stays unsealed, and its peers
unseal the node after the restart. A leader transfers leadership first.

If the node runs an earlier release than this command, the restart upgrades it.
Read the changelog's upgrade steps first, and pass --accept-upgrade-steps.

The grant expires when the node is serving again, or after 5 minutes. If the
node must not restart, the command prints the reason and exits with code 2.`,
		Example: `  conclave operator restart-grant && systemctl restart conclave
  conclave operator restart-grant --wait 2m && systemctl restart conclave`,
		RunE: func(c *cobra.Command, _ []string) error {
			cli.Spinner.Start("waiting for this node's turn")
			for end := time.Now().Add(wait); ; time.Sleep(time.Second) {
				err := requestRestart(c, dir, accepted)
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
	c.Flags().Var((*cli.ExactDuration)(&wait), "wait", "how long to wait for the grant")
	acceptFlag(c, &accepted)
	return c
}

// requestRestart asks a node that runs on this machine. One that belongs to no cluster yet has
// nothing to lose.
func requestRestart(c *cobra.Command, dir string, accepted bool) error {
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
		return fmt.Errorf("no node is responding in %s: it is not running, or you lack access to the directory (%w)", dir, err)
	}
	node, err := socket.Client(file)
	if err != nil {
		return err
	}
	defer node.Close()
	limit, _ := c.Flags().GetDuration("timeout")
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	if err := checkLocalUpgrade(ctx, conclavev1.NewSysClient(node), dir, accepted); err != nil {
		return err
	}
	if _, err := conclavev1.NewLocalClient(node).RequestRestart(ctx, new(conclavev1.RequestRestartRequest)); err != nil {
		return client.FromStatus(err)
	}
	return nil
}

// checkLocalUpgrade rejects a restart that would upgrade the node to this binary's version from an
// unsupported one, or without an operator.
func checkLocalUpgrade(ctx context.Context, node conclavev1.SysClient, dir string, accepted bool) error {
	const ifOutdated = ". If the other nodes are already upgraded, restart this one manually"
	s, err := node.Status(ctx, new(conclavev1.StatusRequest))
	if status.Code(err) == codes.Unimplemented {
		return errors.New(upgrade.Unsupported("this node") + ifOutdated)
	}
	if err != nil {
		return client.FromStatus(err)
	}
	if obstacle := upgrade.Obstacle("this node", s.Version, s.Format); obstacle != "" {
		return errors.New(obstacle + ifOutdated)
	}
	if upgrade.NeedsSteps(s.Version) && !accepted {
		return fmt.Errorf("this node runs version %s, and %s has upgrade steps. Read them in the changelog, and run 'conclave operator upgrade-check'. Then run:\n"+
			"  conclave operator restart-grant --data-dir %s --wait 2m --%s && systemctl restart conclave",
			cli.Printable(s.Version), upgrade.Release, advice.Quote(dir), acceptSteps)
	}
	return nil
}
