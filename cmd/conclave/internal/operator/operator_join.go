package operator

import (
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/socket"
)

func operatorJoinToken() *cobra.Command {
	var ttl cli.Duration
	c := &cobra.Command{
		Use: "join-token NODE", Short: "Create a single-use join token for a new node", Args: cli.Positional("NODE"),
		Long: `Create a single-use join token for a new node. NODE is the node_id in the new
node's configuration.`,
		Example: `  conclave operator join-token n2
  conclave operator join-token n2 | ssh n2 sudo conclave operator setup --join`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			r, err := cluster.Sys().CreateJoinToken(c.Context(), &conclavev1.CreateJoinTokenRequest{
				NodeId: args[0], TtlSeconds: uint64(time.Duration(ttl) / time.Second),
			})
			if err != nil {
				return err
			}
			expires := r.GetExpires().AsTime()
			return cli.Show(c, struct {
				Node    string    `json:"node"`
				Token   string    `json:"token"`
				Expires time.Time `json:"expires"`
			}{args[0], r.GetToken(), expires}, cli.Line(r.GetToken()))
		}),
	}
	c.Flags().Var(&ttl, "ttl", "TTL of the token, at most 1d (default 1h)")
	return c
}

func operatorJoin() *cobra.Command {
	var dir string
	c := &cobra.Command{
		Use: "join", Short: "Join the local node to a cluster", Args: cli.Positional(),
		Long: `Join the local node to a cluster. Start the node with "conclave server" first.

Create the token with "conclave operator join-token". The command prompts for
the token or reads it from standard input.`,
		Example: `  conclave operator join --data-dir /var/lib/conclave
  conclave operator join --data-dir /var/lib/conclave < token`,
		RunE: func(c *cobra.Command, _ []string) error {
			setup, err := dialSetup(c, dir)
			if err != nil {
				return err
			}
			defer setup.Close()
			token, err := cli.ReadSecret(c, "Join token")
			if err != nil {
				return err
			}
			cli.Spinner.Start("joining")
			r, err := conclavev1.NewSetupClient(setup).UseJoinToken(c.Context(), &conclavev1.UseJoinTokenRequest{Token: string(token)})
			if err != nil {
				return client.FromStatus(err)
			}
			return cli.Show(c, map[string]string{"node": r.GetNodeId(), "cluster": r.GetClusterId()},
				cli.Linef("%s joined the cluster %s.", r.GetNodeId(), r.GetClusterId()))
		},
	}
	dataDir(c, &dir)
	return c
}

func dataDir(c *cobra.Command, dir *string) {
	c.Flags().StringVar(dir, "data-dir", "/var/lib/conclave", "data `directory` of the node (data_dir in its configuration)")
}

// dialSetup reaches a node that belongs to no cluster yet, by the socket that only its owner can
// open.
func dialSetup(c *cobra.Command, dir string) (*grpc.ClientConn, error) {
	file, err := awaitSetupSocket(c, dir)
	if err != nil {
		return nil, err
	}
	return socket.Client(file)
}

// awaitSetupSocket gives a node that is just starting a moment to create its socket.
func awaitSetupSocket(c *cobra.Command, dir string) (string, error) {
	file, err := filepath.Abs(filepath.Join(dir, "setup.sock"))
	if err != nil {
		return "", err
	}
	cli.Spinner.Start("waiting for the node")
	if _, err := os.Stat(filepath.Join(dir, "node.json")); err == nil {
		return "", fmt.Errorf("the node in %s already belongs to a cluster, and nothing was changed; only to discard all its data and start over, stop it and empty the directory, except for audit", dir)
	}
	limit, _ := c.Flags().GetDuration("timeout")
	end := time.Now().Add(min(limit, 5*time.Second))
	for _, err = os.Stat(file); err != nil && time.Now().Before(end); _, err = os.Stat(file) {
		time.Sleep(50 * time.Millisecond)
	}
	if err != nil {
		return "", fmt.Errorf("no uninitialized node is running in %s; start it with `conclave server`, and run this command as the same user (%w)", dir, err)
	}
	return file, nil
}
