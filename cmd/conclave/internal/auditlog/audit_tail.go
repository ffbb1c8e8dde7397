package auditlog

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

func auditTail() *cobra.Command {
	q := client.AuditQuery{Follow: "now", Limit: 1000}
	c := &cobra.Command{
		Use:   "tail [PATH]",
		Short: "Follow the audit logs of all nodes",
		Long: `Follow the audit logs of all nodes until interrupted. Each request is shown when
it completes. With -o json, each entry is an object on its own line.

The filters and permissions are those of "conclave audit search". If a node does
not respond, the command says so, and shows its entries when it returns.`,
		Example: `  conclave audit tail
  conclave audit tail secret/prod --result denied
  conclave audit tail --all-namespaces -o json`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			q.Path = pathIn(args)
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			ctx, stop := signal.NotifyContext(c.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			c.SetContext(ctx)
			return tail(c, cluster, q)
		},
	}
	addFilters(c, &q)
	return c
}

func tail(c *cobra.Command, cluster *client.Client, q client.AuditQuery) error {
	if err := cli.RequireSupportedServer(c); err != nil {
		return err
	}
	var warned []string
	for started, pause := false, time.Duration(0); sleep.For(c.Context(), pause); {
		found, err := cluster.SearchAudit(c.Context(), q)
		var warnings []string
		switch {
		case c.Context().Err() != nil:
			return nil
		case started && (errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrSealed)):
			warnings = append(warnings, "the cluster is unavailable; its entries follow when it returns")
		case err != nil:
			return err
		default:
			q.Follow = found.NextFollow
		}
		if !started {
			started = true
			noteNamespaces(c, q, found)
			fmt.Fprintln(c.ErrOrStderr(), "Following the audit logs. Press Ctrl-C to stop.")
		}
		for _, gap := range found.GetGaps() {
			warnings = append(warnings, fmt.Sprintf("the entries of node %s are missing for now: %s", gap.Node, gap.Reason))
		}
		for _, w := range warnings {
			if !slices.Contains(warned, w) {
				cli.Warn(c, w)
			}
		}
		for _, e := range found.GetEntries() {
			if err := showEntry(c, e); err != nil {
				return err
			}
		}
		if warned, pause = warnings, time.Second; len(found.GetEntries()) >= int(q.Limit)/2 {
			pause = 0
		}
	}
	return nil
}

func showEntry(c *cobra.Command, e *conclavev1.AuditEntry) error {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(e)
	switch {
	case err != nil:
		return err
	case cli.Format(c) == "json":
		return plainjson.Write(c.OutOrStdout(), json.RawMessage(text), "")
	case cli.Format(c) == "yaml":
		fmt.Fprintln(c.OutOrStdout(), "---")
		return cli.EncodeYAML(c.OutOrStdout(), json.RawMessage(text))
	}
	cells := []string{cli.FormatTime(e.Time.AsTime()), e.Node, callerOf(e), e.Verb, path.Join(e.Namespace, e.Path), cmp.Or(e.Result, detailsOf(e)), e.Remote}
	_, err = fmt.Fprintln(c.OutOrStdout(), cli.Printable(strings.TrimSpace(strings.Join(cells, "  "))))
	return err
}
