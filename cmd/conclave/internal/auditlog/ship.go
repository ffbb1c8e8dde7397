package auditlog

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/version"
)

// shipment is the result of "audit ship".
type shipment struct {
	Node      string         `json:"node"`
	First     audit.Position `json:"first"`
	Next      audit.Position `json:"next"`
	Delivered uint64         `json:"delivered"`
	Rejected  uint64         `json:"rejected"`
	Missing   uint64         `json:"missing"`
}

func auditShip() *cobra.Command {
	var flags sinkFlags
	var first, last uint64
	patience := cli.Duration(30 * time.Second)
	c := &cobra.Command{
		Use: "ship DIR TYPE [ADDRESS]", Short: "Send the log files in a directory to a receiver", Args: cli.Positional("DIR", "TYPE", "[ADDRESS]"),
		Long: `Send one node's log files to a receiver: the log of a removed node, or a range
that a sink lacks. The command works without a cluster. Events have the same IDs
as when the node sends them. The command exits with code 2 if records are
missing, damaged or rejected.` + sinkTypesHelp,
		Example: `  conclave audit ship /mnt/n3/audit splunk https://hec.example.com:8088 --token-file hec.token
  conclave audit ship archive/n1 stdout --format ocsf --first 1000 --last 1999`,
		RunE: func(c *cobra.Command, args []string) error {
			origin, err := audit.OriginOf(args[0])
			if err != nil {
				return err
			}
			settings, err := flags.read(c, args[1:])
			if err == nil && settings.Type == "file" && settings.Address != "" {
				settings.Address, err = filepath.Abs(settings.Address)
			}
			if err != nil {
				return err
			}
			if settings.Type == "file" && isIn(args[0], settings.Address) {
				return cli.Usagef("the file must be outside %s, because writing there could damage the log", args[0])
			}
			if !c.Flags().Changed("first") {
				first = uint64(origin.First)
			}
			end := audit.Position(math.MaxUint64)
			if c.Flags().Changed("last") {
				end = audit.Position(min(last, math.MaxInt64) + 1)
			}
			if audit.Position(first) >= end {
				return cli.Usagef("--last must be at least %d, the first record to send", first)
			}
			to, err := sink.Open(settings, sink.Scope{Trusted: true}, sink.Source{Cluster: origin.Cluster, Node: origin.Node, Version: version.String()})
			if err != nil {
				return cli.Usagef("%v", err)
			}
			log := audit.FollowDir(args[0], audit.Position(first))
			shipper := sink.NewShipper(to, log)
			shipper.StopAt(end)
			if settings.Type != "stdout" {
				cli.Spinner.Start("Sending " + args[0])
			}
			if err := runShipper(outbound.WithEnvironmentProxy(c.Context()), shipper, time.Duration(patience)); err != nil {
				return err
			}
			p := shipper.Progress()
			result := shipment{origin.Node, audit.Position(first), p.Safe, p.Delivered, p.Rejected, p.Missing}
			if end != math.MaxUint64 {
				result.Missing += uint64(end - p.Safe)
			} else {
				result.Missing += log.DamagedTail()
			}
			return showShipment(c, result, settings.Type == "stdout")
		},
	}
	flags.register(c)
	c.Flags().Uint64Var(&first, "first", 0, "sequence `number` of the first record (default: the oldest in DIR)")
	c.Flags().Uint64Var(&last, "last", 0, "sequence `number` of the last record (default: the newest in DIR)")
	c.Flags().Var(&patience, "retry-for", "give up when the receiver has accepted nothing for this `duration`")
	return c
}

// isIn reports whether a file is directly in a directory, however both are spelled.
func isIn(dir, file string) bool {
	want, err := os.Stat(dir)
	parent, missing := os.Stat(filepath.Dir(file))
	return file != "" && err == nil && missing == nil && os.SameFile(want, parent)
}

// runShipper runs a shipper until it is done or makes no progress.
func runShipper(ctx context.Context, shipper *sink.Shipper, patience time.Duration) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- shipper.Run(ctx) }()
	for check := time.Tick(100 * time.Millisecond); ; {
		select {
		case err := <-done:
			if err != nil {
				err = fmt.Errorf("interrupted; continue with --first %d", shipper.Progress().Safe)
			}
			return err
		case <-check:
		}
		// An attempt that is under way ends with its own timeout, which names the cause.
		if p := shipper.Progress(); p.Failure != nil && time.Since(p.Waiting) > patience {
			return fmt.Errorf("gave up after %s: %v; continue with --first %d", span.String(patience), p.Failure, p.Safe)
		}
	}
}

func showShipment(c *cobra.Command, s shipment, toStdout bool) error {
	if s.Next == s.First {
		return fmt.Errorf("the log of node %s has no record %d", s.Node, s.First)
	}
	if s.Missing > 0 {
		cli.Warn(c, fmt.Sprintf("the directory lacks %s of the range, or their lines are damaged", cli.Plural(s.Missing, "record")))
	}
	if s.Rejected > 0 {
		cli.Warn(c, "the receiver rejected "+cli.Plural(s.Rejected, "event"))
	}
	if !toStdout {
		if err := cli.Show(c, s, cli.Linef("Sent records %d to %d of node %s as %s.", s.First, s.Next-1, s.Node, cli.Plural(s.Delivered, "event"))); err != nil {
			return err
		}
	}
	if s.Missing+s.Rejected > 0 {
		return cli.ErrReported
	}
	return nil
}
