// Package ui has the command that opens the web console.
package ui

import (
	"errors"
	"fmt"
	"html"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/breakglass"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/web"
)

// Command returns "conclave ui".
func Command() *cobra.Command {
	var port uint16
	var noBrowser bool
	c := &cobra.Command{
		Use:   "ui",
		Short: "Open the web console",
		Long: `Serve the web console on this machine with your current login, and open it in
your browser. The link works once. The command exits when you sign out, or
after 15 minutes without activity.

Approving a break-glass order in the console asks for confirmation in this
terminal.`,
		Example: `  conclave ui
  conclave ui --no-browser --port 8300    # with ssh -L 8300:localhost:8300`,
		Args: cli.Positional(),
		RunE: func(c *cobra.Command, _ []string) error { return serve(c, port, !noBrowser) },
	}
	c.Flags().Uint16Var(&port, "port", 0, "listen on this loopback `port` (default: a free one)")
	c.Flags().BoolVar(&noBrowser, "no-browser", false, "only print the link")
	return c
}

func serve(c *cobra.Command, port uint16, openBrowser bool) error {
	config, err := cli.Config(c)
	if err != nil {
		return err
	}
	namespace := config.Namespace
	config.Namespace = "" // each page names its own
	cluster, err := client.New(config)
	if err != nil {
		return err
	}
	defer func() { _ = cluster.Close() }()
	if _, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest)); err != nil {
		return err
	}
	console, err := web.Listen(cluster.Conn(), namespace, port)
	if err != nil {
		return err
	}
	ctx, stop := signal.NotifyContext(c.Context(), syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	defer stop()
	fmt.Fprintf(c.OutOrStdout(), "The console is at this link, which works once. Press Ctrl-C to stop.\n\n    %s\n\n", console.URL())
	if openBrowser {
		file, err := writeRedirect(console.URL())
		if err != nil {
			return err
		}
		defer func() { _ = os.Remove(file) }()
		cli.OpenBrowser(file)
	}
	var sign web.Signer
	if cli.Interactive() && config.Token == "" {
		sign = breakglass.SignForConsole(c, cluster)
	}
	if err = console.Serve(ctx, sign); errors.Is(err, web.ErrIdle) {
		c.PrintErrf("Stopped, because %v.\n", err)
		return nil
	}
	return err
}

// writeRedirect hands the link over in a file of mode 0600, because other users can read the
// browser's arguments.
func writeRedirect(address string) (name string, err error) {
	f, err := os.CreateTemp("", "conclave-ui-*.html")
	if err != nil {
		return "", err
	}
	_, err = fmt.Fprintf(f, `<!doctype html><title>Conclave</title><meta http-equiv="refresh" content="0; url=%s">`, html.EscapeString(address))
	return f.Name(), errors.Join(err, f.Close())
}
