//go:build linux

package node

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/demo"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// DevCommand returns "conclave dev".
func DevCommand() *cobra.Command {
	var dir string
	var env, example bool
	c := &cobra.Command{
		Use:   "dev",
		Short: "Start a local development cluster",
		Long: `Start a three-node development cluster in this terminal. The cluster is
initialized and unsealed, and runs until you press Ctrl-C.

The keys are stored next to the data. Never use this cluster for real secrets.

If the default ports are in use, the cluster picks free ports. A second dev
cluster gets its own context and prints the context name.`,
		Example: `  conclave dev
  eval "$(conclave dev --env)"      # in a second terminal
  conclave dev --demo
  conclave dev --data-dir ~/conclave-dev`,
		Args: cli.Positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			if env {
				return devEnv(c)
			}
			if example && dir != "" {
				return cli.Usagef("--demo needs a new cluster, and cannot be combined with --data-dir")
			}
			return dev(c, dir, example)
		},
	}
	c.Flags().StringVar(&dir, "data-dir", "", "keep the data in this `directory` (default: a temporary one, deleted on exit)")
	c.Flags().BoolVar(&example, "demo", false, "fill the cluster with the data of an example company")
	c.Flags().BoolVar(&env, "env", false, "print the environment variables for the running dev cluster")
	return c
}

// dev keeps the data of a cluster that has failed, because its log tells why.
func dev(c *cobra.Command, dir string, example bool) (err error) {
	ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	c.PrintErrln("Starting a three-node cluster...")
	if dir == "" {
		if dir, err = os.MkdirTemp("", "conclave-dev-"); err != nil {
			return err
		}
		defer func(temporary string) {
			if err == nil || ctx.Err() != nil {
				_ = os.RemoveAll(temporary)
			}
		}(dir)
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	log, err := os.OpenFile(filepath.Join(dir, "conclave.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { _ = log.Close() }()

	addresses, err := devAddresses(3)
	if err != nil {
		return err
	}
	cli.Spinner.Start("initializing, unsealing and joining")
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	cluster, err := devcluster.Start(starting, devcluster.Options{
		Dir: dir, Nodes: addresses, UI: true, Logger: slog.New(slog.NewJSONHandler(log, nil)),
	})
	cancel()
	cli.Spinner.Stop()
	if err != nil {
		return fmt.Errorf("the cluster failed to start: %w\nSee the log at %s", err, log.Name())
	}
	defer func() { _ = cluster.Stop() }()
	if example {
		cli.Spinner.Start("creating the example company and running a drill")
		err := demo.Fill(ctx, cluster.Config)
		if cli.Spinner.Stop(); err != nil {
			return fmt.Errorf("%w\nSee the log at %s", err, log.Name())
		}
	}
	name := freeDevContext(c, cluster.Config.Cluster)
	defer forgetDev(name)
	if err := publishDev(name, cluster.Config, dir, cluster.Vault[0]); err != nil {
		return err
	}
	if err := greet(c.OutOrStdout(), cluster, name); err != nil {
		return err
	}
	ended := make(chan error, 1)
	go func() { ended <- cluster.Wait() }()
	select {
	case <-ctx.Done():
		return nil
	case err := <-ended:
		return fmt.Errorf("the cluster stopped: %w\nSee the log at %s", err, log.Name())
	}
}

func greet(out io.Writer, c *devcluster.Cluster, context string) error {
	nodes, choice := cli.NewTable("  NODE", "GRPC", "HTTP"), ""
	for i, address := range c.Config.Addresses {
		nodes.Add(fmt.Sprintf("  n%d", i+1), address, c.Vault[i])
	}
	if context != devContext {
		choice = " --context " + context
	}
	_, err := fmt.Fprintf(out, `
A three-node cluster is ready, with a KV mount at "secret/":

%s
In a second terminal:

  eval "$(%s dev --env%s)"
  %[2]s kv put secret/app/db user=app password
  %[2]s kv get secret/app/db
  %[2]s ui

The first line also sets VAULT_ADDR and VAULT_CACERT. Vault clients also need a token:

  export VAULT_TOKEN=$(%[2]s token create --field token)

"conclave ui" opens the web console. It is also at %[5]s/ui/, with a token.

Data and logs are in %[4]s. Press Ctrl-C to stop.
`, nodes, program(), choice, c.Dir, c.Vault[0])
	return err
}

// program is how this command was called, so that the lines shown can be pasted.
func program() string {
	if strings.Contains(os.Args[0], "go-build") {
		return "go run ./cmd/conclave"
	}
	return os.Args[0]
}

// devAddresses are the usual ports for the first node and those 20 higher for each further one;
// where they are taken, free ones. Each is held until all are chosen, so that none comes twice.
func devAddresses(n int) ([]devcluster.Address, error) {
	out := make([]devcluster.Address, n)
	for i := range out {
		out[i].Host = "127.0.0.1"
		l := &out[i].Listen
		for port, address := range map[int]*string{8200: &l.HTTP, 8210: &l.API, 8211: &l.Peer, 8212: &l.Gossip, 8213: &l.Telemetry} {
			held, err := holdPort(port + 20*i)
			if err != nil {
				return nil, err
			}
			defer held.Close()
			*address = held.Addr().String()
		}
	}
	return out, nil
}

// holdPort listens at the wanted port or another. Gossip needs it to be free for UDP as well.
func holdPort(wanted int) (l net.Listener, err error) {
	for _, port := range []int{wanted, 0, 0, 0} {
		if l, err = net.Listen("tcp", net.JoinHostPort("127.0.0.1", strconv.Itoa(port))); err != nil {
			continue
		}
		var udp net.PacketConn
		if udp, err = net.ListenPacket("udp", l.Addr().String()); err == nil {
			return l, udp.Close()
		}
		_ = l.Close()
	}
	return nil, fmt.Errorf("no port is free: %w", err)
}
