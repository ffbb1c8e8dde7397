package operator

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/socket"
)

// withLocalStatus lets a status command work beside a node that has no login, as in its pod.
func withLocalStatus(command *cobra.Command) *cobra.Command {
	var dir string
	dataDir(command, &dir)
	command.Long += "\n\nWith --data-dir, or if no cluster is configured, it shows the status and alarms\nof the node on this machine. That requires access to the data directory."
	remote := command.RunE
	command.RunE = func(c *cobra.Command, args []string) error {
		explicit := c.Flags().Changed("data-dir")
		if !explicit && isConfigured(c) {
			return remote(c, args)
		}
		file := filepath.Join(dir, "node.sock")
		_, missing := os.Stat(file)
		switch _, err := os.Stat(filepath.Join(dir, "setup.sock")); {
		case missing == nil:
			return showLocalStatus(c, file)
		case err == nil:
			return errors.New("the node on this machine belongs to no cluster yet; its log says what it is waiting for")
		case explicit:
			return fmt.Errorf("no node is running in %s, or you lack access to the directory: %w", dir, missing)
		}
		return remote(c, args)
	}
	return command
}

// isConfigured is also true for a broken configuration, which may be for another cluster.
func isConfigured(c *cobra.Command) bool {
	_, err := client.ReadContext("")
	return !errors.Is(err, client.ErrNotFound) || cli.ContextName(c)+os.Getenv("CONCLAVE_ADDR")+os.Getenv("CONCLAVE_CACERT") != ""
}

func showLocalStatus(c *cobra.Command, file string) error {
	node, err := socket.Client(file)
	if err != nil {
		return err
	}
	defer node.Close()
	limit, _ := c.Flags().GetDuration("timeout")
	ctx, cancel := context.WithTimeout(c.Context(), limit)
	defer cancel()
	status, err := conclavev1.NewSysClient(node).Status(ctx, new(conclavev1.StatusRequest))
	if err != nil {
		return fmt.Errorf("cannot read the status of the node on this machine: %v; to ask the cluster, run `conclave login`", client.FromStatus(err))
	}
	view := statusOf(status)
	if status.Passive {
		view.Role = "secondary"
	}
	cli.Warn(c, "this is the view of the node on this machine; log in to see the other nodes and their alarms")
	return notServing(status, cli.Show(c, view, statusFacts(c, status, view.Role)))
}
