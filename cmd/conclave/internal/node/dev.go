//go:build linux

package node

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/server"
	"github.com/conclave-secrets/conclave/server/devcluster"
	"github.com/conclave-secrets/conclave/setup/demo"
)

const productionProfile = "production"

// DevCommand returns "conclave dev".
func DevCommand() *cobra.Command {
	var dir, profile string
	var env, example bool
	c := &cobra.Command{
		Use:   "dev",
		Short: "Start a local development cluster",
		Long: `Start a three-node development cluster in this terminal. The cluster is
initialized and unsealed, and runs until you press Ctrl-C.

The keys are stored next to the data. Never use this cluster for real secrets.

If the default ports are in use, the cluster picks free ports. A second dev
cluster gets its own context and prints the context name.

With --profile production, the cluster has the same rules as one from "conclave
operator init --profile production". For example, login tokens last 1 hour by
default. A cluster in --data-dir keeps its profile.`,
		Example: `  conclave dev
  eval "$(conclave dev --env)"      # in a second terminal
  conclave dev --demo
  conclave dev --profile production
  conclave dev --data-dir ~/conclave-dev`,
		Args: cli.Positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			if profile != "" && profile != productionProfile {
				return cli.Usagef("the only profile is %s", productionProfile)
			}
			if env {
				return devEnv(c)
			}
			if example && dir != "" {
				return cli.Usagef("--demo needs a new cluster, and cannot be combined with --data-dir")
			}
			return dev(c, dir, profile, example)
		},
	}
	c.Flags().StringVar(&dir, "data-dir", "", "keep the data in this `directory` (default: a temporary one, deleted on exit)")
	c.Flags().BoolVar(&example, "demo", false, "fill the cluster with the data of an example company")
	c.Flags().StringVar(&profile, "profile", "", "`name` of a set of safe defaults: production")
	c.Flags().BoolVar(&env, "env", false, "print the environment variables for the running dev cluster")
	return c
}

// dev keeps the data of a cluster that has failed, because its log tells why.
func dev(c *cobra.Command, dir, profile string, example bool) (err error) {
	ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	c.PrintErrln("Starting a three-node cluster...")
	temporary := dir == ""
	if temporary {
		if dir, err = os.MkdirTemp("", "conclave-dev-"); err != nil {
			return err
		}
		defer func(dir string) {
			if err == nil || ctx.Err() != nil {
				_ = os.RemoveAll(dir)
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

	cli.Spinner.Start("initializing, unsealing and joining")
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	cluster, err := devcluster.Start(starting, devcluster.Options{
		Dir: dir, Nodes: devAddresses(3), FreePorts: true, Profile: profile, UI: true, Logger: slog.New(slog.NewJSONHandler(log, nil)),
	})
	cancel()
	cli.Spinner.Stop()
	if err != nil {
		return fmt.Errorf("the cluster failed to start: %w\nSee the log at %s", err, log.Name())
	}
	defer func() { _ = cluster.Stop() }()
	adopted, err := devProfile(ctx, cluster.Config)
	switch {
	case err != nil && profile != "": // otherwise it only chooses the example commands
		return fmt.Errorf("cannot read the cluster's profile: %w\nSee the log at %s", err, log.Name())
	case profile != "" && adopted != profile:
		return fmt.Errorf("the cluster in %s does not have the %s profile; use a new directory, "+
			"or start it without --profile and run `conclave operator profile adopt %[2]s`", dir, advice.Quote(profile))
	}
	if example {
		cli.Spinner.Start("creating the example company and running a drill")
		err := demo.Fill(ctx, cluster.Config)
		if cli.Spinner.Stop(); err != nil {
			return fmt.Errorf("%w\nSee the log at %s", err, log.Name())
		}
	}
	name, forget, err := claimDevContext(c, cluster.Config.Cluster)
	if err != nil {
		return err
	}
	defer forget()
	if err := publishDev(name, cluster.Config, dir, cluster.Vault[0]); err != nil {
		return err
	}
	if err := greet(c.OutOrStdout(), cluster, name, adopted, temporary); err != nil {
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

func greet(out io.Writer, c *devcluster.Cluster, context, profile string, temporary bool) error {
	nodes, choice := cli.NewTable("  NODE", "GRPC", "HTTP"), ""
	for i, address := range c.Config.Addresses {
		nodes.Add(fmt.Sprintf("  n%d", i+1), address, c.Vault[i])
	}
	if context != cli.DevContext {
		choice = " --context " + context
	}
	rules, warning := "", ""
	if profile != "" {
		rules = "It has the " + profile + " profile.\n\n"
	}
	if temporary {
		warning = "Stopping deletes all data, so keep your .env files.\n"
	}
	_, err := fmt.Fprintf(out, `
A three-node cluster is ready, with a KV mount at "secret/":

%[1]s
%[6]sIn a second terminal, in the directory of a program with a .env file:

  eval "$(%[2]s dev --env%[3]s)"
  %[2]s env import .env
  %[2]s run -- YOUR-PROGRAM
  %[2]s ui

The first line also sets VAULT_ADDR and VAULT_CACERT. Vault clients also need a token:

  export VAULT_TOKEN=$(%[2]s token create --field token)

"conclave ui" opens the web console. It is also at %[5]s/ui/, with a token.

Data and logs are in %[4]s. Press Ctrl-C to stop.
%[7]s`, nodes, program(), choice, c.Dir, c.Vault[0], rules, warning)
	return err
}

// program returns this command in a form that can be pasted in any directory.
func program() string {
	path, err := filepath.Abs(os.Args[0])
	if err != nil || !strings.Contains(os.Args[0], "/") {
		return os.Args[0]
	}
	return advice.Quote(path)
}

// devAddresses are the usual ports for the first node, and those 20 higher for each further one.
func devAddresses(n int) []devcluster.Address {
	out := make([]devcluster.Address, n)
	for i := range out {
		at := func(port int) string { return fmt.Sprintf("127.0.0.1:%d", port+20*i) }
		out[i] = devcluster.Address{Host: "127.0.0.1", Listen: server.Listen{
			HTTP: at(8200), API: at(8210), Peer: at(8211), Gossip: at(8212), Telemetry: at(8213),
		}}
	}
	return out
}

// devProfile returns the profile of the cluster. One in a data directory may have adopted it since
// it was created.
func devProfile(ctx context.Context, config client.Config) (string, error) {
	operator, err := client.New(config)
	if err != nil {
		return "", err
	}
	defer operator.Close()
	text, err := operator.Call(ctx, "read", "sys/profile", nil)
	if err != nil {
		return "", err
	}
	var status struct{ Name string }
	err = json.Unmarshal(text, &status)
	return status.Name, err
}
