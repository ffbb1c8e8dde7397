package auditlog

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/sink"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

func sinkCommand() *cobra.Command {
	c := cli.Group("sink", "Send the audit log to a SIEM", sinkAdd(), sinkList(), sinkTest(), sinkRemove(), sinkAcknowledge(), sinkTemplate())
	c.Long = `Send the audit log to a SIEM.

Each node delivers its own log to every sink, in order and at least once. A sink
that fails never delays a request: its records wait in the log.`
	return c
}

func confirmSink(c *cobra.Command, name, text string) error {
	return cli.Show(c, map[string]string{"name": name}, cli.Linef(text, cli.Printable(name)))
}

func sinkAdd() *cobra.Command {
	var flags sinkFlags
	c := &cobra.Command{
		Use: "create NAME TYPE [ADDRESS]", Short: "Create a sink or replace its settings", Args: cli.Positional("NAME", "TYPE", "[ADDRESS]"),
		Long: `Create a sink, or replace all of its settings, including the credentials. A replaced
sink continues where it was. Files and Unix sockets must be below audit_sink_dir
of the nodes' configuration.` + sinkTypesHelp,
		Example: `  conclave audit sink create splunk splunk https://hec.example.com:8088 --token-file hec.token
  conclave audit sink create soc syslog tls://logs.example.com:6514 --format cef --include outcome=failure`,
		RunE: func(c *cobra.Command, args []string) error {
			settings, err := flags.read(c, args[1:])
			if err != nil {
				return err
			}
			if err := cli.Call(c, "write", "sys/audit-sinks/"+args[0], settings, nil); err != nil {
				return err
			}
			return confirmSink(c, args[0], "Saved the audit sink %s. To check it, run `conclave audit sink test %[1]s`.")
		},
	}
	flags.register(c)
	c.Flags().StringVar(&flags.Description, "description", "", "`text` that describes the sink")
	c.Flags().BoolVar(&flags.Backfill, "backfill", false, "start a new sink at the oldest record of each node's log")
	c.Flags().BoolVar(&flags.AllowLoopback, "allow-loopback", false, "allow a receiver at a loopback address")
	return c
}

func sinkList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List sinks and each node's lag", Args: cli.Positional(),
		Example: "  conclave audit sink list",
		RunE: func(c *cobra.Command, _ []string) error {
			list := new(conclavev1.AuditSinkList)
			output, err := cli.CallRoute(c, "read", "sys/audit-sinks", nil, new(json.RawMessage))
			if err == nil {
				err = cli.Decode(*output, list)
			}
			if err != nil {
				return err
			}
			warnUnreachable(c, list.UnreachableNodes)
			if len(list.Sinks) == 0 {
				return cli.Show(c, output, cli.Line("No audit sinks found. Run `conclave audit sink create` to add one."))
			}
			sinks, nodes := cli.NewTable("SINK", "TYPE", "FORMAT", "SOURCE", "ADDRESS", "FILTER"), cli.NewTable("SINK", "NODE", "LAG", "DELIVERED", "LOST", "STATUS")
			for _, s := range list.Sinks {
				source, settings := "api", s.GetSettings()
				if s.InConfiguration {
					source = "configuration"
				}
				sinks.Add(s.Name, settings.GetType(), settings.GetFormat(), source, settings.GetAddress(), filterText(settings))
				for _, p := range s.Nodes {
					lag := cli.Plural(p.LagRecords, "record")
					if p.LagSeconds > 0 {
						lag += ", " + span.String(time.Duration(p.LagSeconds)*time.Second)
					}
					nodes.Add(s.Name, p.Node, lag, fmt.Sprint(p.Delivered), fmt.Sprint(p.Rejected+p.Missing), cmp.Or(p.Failure, "ok"))
				}
			}
			return cli.Show(c, output, cli.Sections{sinks, nodes})
		},
	}
}

func filterText(s *sink.Settings) string {
	var parts []string
	if rules := s.GetInclude(); len(rules) > 0 {
		parts = append(parts, "only "+strings.Join(rules, " or "))
	}
	if rules := s.GetExclude(); len(rules) > 0 {
		parts = append(parts, "except "+strings.Join(rules, " or "))
	}
	return strings.Join(parts, "; ")
}

func warnUnreachable(c *cobra.Command, nodes []string) {
	if len(nodes) > 0 {
		cli.Warn(c, "not covered, because they are sealed or unreachable: "+strings.Join(nodes, ", "))
	}
}

func sinkTest() *cobra.Command {
	return &cobra.Command{
		Use: "test NAME", Short: "Send test events from every node", Args: cli.Positional("NAME"),
		Long: `Send one event of each kind from every node, with the path sys/audit/test. The
command exits with code 2 unless every node delivered all of them.`,
		Example: "  conclave audit sink test splunk",
		RunE: func(c *cobra.Command, args []string) error {
			result := new(conclavev1.AuditSinkTest)
			output, err := cli.CallRoute(c, "write", "sys/audit-sinks/"+args[0]+"/test", nil, new(json.RawMessage))
			if err == nil {
				err = cli.Decode(*output, result)
			}
			if err != nil {
				return err
			}
			warnUnreachable(c, result.UnreachableNodes)
			t, failed := cli.NewTable("NODE", "RESULT"), len(result.UnreachableNodes) > 0
			for _, p := range result.Nodes {
				text := "sent " + cli.Plural(p.Delivered, "event")
				if p.Rejected > 0 {
					text = "the receiver rejected " + cli.Plural(p.Rejected, "event")
				}
				t.Add(p.Node, cmp.Or(p.Failure, text))
				failed = failed || p.Failure != "" || p.Rejected > 0
			}
			if err := cli.Show(c, output, t); err != nil || !failed {
				return err
			}
			return cli.ErrReported
		},
	}
}

func sinkRemove() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete NAME", Short: "Delete a sink", Args: cli.Positional("NAME"),
		Long: `Delete a sink. It still receives all records up to its removal. The removal is
sent to every sink, and raises an alarm until it is acknowledged.`,
		Example: "  conclave audit sink delete splunk",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Confirm(c, "This stops sending audit records to the sink %s.", cli.Printable(args[0])); err != nil {
				return err
			}
			if err := cli.Call(c, "delete", "sys/audit-sinks/"+args[0], nil, nil); err != nil {
				return err
			}
			return confirmSink(c, args[0], "Removed the audit sink %s. To clear the alarm, run `conclave audit sink acknowledge %[1]s`.")
		},
	})
}

func sinkAcknowledge() *cobra.Command {
	return &cobra.Command{
		Use: "acknowledge NAME", Short: "Clear the alarms about a sink's changes and lost records", Args: cli.Positional("NAME"),
		Long: `Clear the alarms that a sink was changed or removed, or that it lacks records.
Nodes then stop retrying the former settings of the sink if those fail.`,
		Example: "  conclave audit sink acknowledge splunk",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Call(c, "write", "sys/audit-sinks/"+args[0]+"/acknowledge", nil, nil); err != nil {
				return err
			}
			return confirmSink(c, args[0], "Acknowledged the alarms of the audit sink %s.")
		},
	}
}

func sinkTemplate() *cobra.Command {
	var index string
	c := &cobra.Command{
		Use: "template", Short: "Print the index template for Elasticsearch and OpenSearch", Args: cli.Positional(),
		Example: "  conclave audit sink template > template.json",
		RunE: func(c *cobra.Command, _ []string) error {
			text, err := sink.IndexTemplate(index)
			if err != nil {
				return cli.Usagef("%v", err)
			}
			_, err = fmt.Fprint(c.OutOrStdout(), text)
			return err
		},
	}
	c.Flags().StringVar(&index, "index", sink.DefaultIndex, "`name` with which the indices start")
	return c
}
