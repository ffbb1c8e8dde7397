package auditlog

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func auditSearch() *cobra.Command {
	var q client.AuditQuery
	var until past
	since := past(time.Now().Add(-7 * 24 * time.Hour))
	c := &cobra.Command{
		Use:   "search [PATH]",
		Short: "Search the audit logs of all nodes",
		Long: `Search the audit logs of all nodes. Requests are listed oldest first.

PATH is a secret or directory, as for "conclave kv", or any API path. The search
covers the current namespace only. It requires the read and sudo capabilities on
sys/audit-search/PATH.

If a node does not respond, the command shows the results of the other nodes and
exits with code 2.`,
		Example: `  conclave audit search secret/app/db --since 7d
  conclave audit search --by alice --since 2027-01-31
  conclave audit search secret/app --by billing -o json`,
		Args:              cobra.MaximumNArgs(1),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			if len(args) > 0 {
				q.Path = strings.TrimSuffix(args[0], "/*")
			}
			if q.Path = cli.TrimSlash(q.Path); q.Path == "" && q.By == "" {
				return cli.Usagef("specify a PATH, or a caller with --by")
			}
			if q.Since, q.Until = time.Time(since), time.Time(until); !q.Until.IsZero() && !c.Flags().Changed("since") {
				q.Since = q.Until.Add(-7 * 24 * time.Hour)
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			cli.Spinner.Start("searching the audit logs")
			found, err := cluster.SearchAudit(c.Context(), q)
			if err != nil {
				return err
			}
			return showCalls(c, q, found)
		},
	}
	f := c.Flags()
	f.StringVar(&q.By, "by", "", "only requests by this `caller`: a name, token accessor or entity")
	f.Var(&since, "since", "start of the search: a duration such as 12h, a date or an RFC 3339 time")
	f.Lookup("since").DefValue = "7d"
	f.Var(&until, "until", "end of the search (exclusive), in the same forms as --since")
	f.Uint32Var(&q.Limit, "limit", 100, "maximum `number` of requests to show, up to 1000; the newest are kept")
	return c
}

func showCalls(c *cobra.Command, q client.AuditQuery, found *conclavev1.AuditSearchResponse) error {
	t := cli.NewTable("TIME", "CALLER", "VERB", "PATH", "RESULT", "SHARED BY", "FROM", "NODE")
	for _, e := range found.Entries {
		who := cmp.Or(e.IdentityName, e.IdentityId, "unauthenticated")
		t.Add(cli.FormatTime(e.Time.AsTime()), who, e.Verb, e.Path, e.Result, e.SharedBy, e.Remote, e.Node)
	}
	searched := q.Since
	if found.NextUntil != nil {
		searched = found.NextUntil.AsTime()
	}
	if err := cli.ShowMessage(c, found, t.Or(cli.Linef("No matching requests since %s.", cli.FormatTime(searched)))); err != nil {
		return err
	}
	if found.NextUntil != nil {
		fmt.Fprintf(c.ErrOrStderr(), "For older requests, repeat the search with --until %s\n", searched.Format(time.RFC3339Nano))
	}
	var failed error
	for _, gap := range found.Gaps {
		missing := "requests"
		if gap.Before != nil {
			missing = "requests before " + cli.FormatTime(gap.Before.AsTime())
		} else {
			failed = cli.ErrReported
		}
		fmt.Fprintf(c.ErrOrStderr(), "Warning: the %s of node %s are missing: %s.\n", missing, cli.Printable(gap.Node), cli.Printable(gap.Reason))
	}
	return failed
}

// past is a time: a day, a time in RFC 3339, or how long ago.
type past time.Time

func (p *past) String() string { return cli.FormatTime(time.Time(*p)) }
func (*past) Type() string     { return "time" }

func (p *past) Set(text string) error {
	var ago cli.Duration
	if ago.Set(text) == nil {
		*p = past(time.Now().Add(-time.Duration(ago)))
		return nil
	}
	if (*cli.Time)(p).Set(text) != nil {
		return errors.New("expected a duration such as 7d or 12h, a date such as 2027-01-31, or a time such as 2027-01-31T12:00:00Z")
	}
	return nil
}
