package access

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func sinceFlag(c *cobra.Command) *cli.Past {
	since := cli.Past(time.Now().Add(-30 * 24 * time.Hour))
	c.Flags().Var(&since, "since", "start of the period: a duration such as 90d, a date or an RFC 3339 time")
	c.Flags().Lookup("since").DefValue = "30d"
	return &since
}

func policyWhatIf() *cobra.Command {
	c := &cobra.Command{
		Use: "what-if [NAME] FILE", Short: "Show whose requests a proposed policy would deny",
		Long: `Replay the audit logs of all nodes against a proposed policy, and show the
callers whose requests would be decided differently than today. Nothing is
changed. Without NAME, the policy is named like FILE without its extension.

The command requires the update capability on sys/policies/what-if/NAME, and
read and sudo on sys/audit-search. It exits with code 2 if requests would be
denied, or if a node did not respond.`,
		Example: `  conclave policy what-if billing.hcl --since 30d
  conclave policy what-if billing proposed.hcl -o json`,
		Args: func(c *cobra.Command, args []string) error {
			if len(args) == 2 {
				return nil
			}
			return cli.Positional("FILE")(c, args)
		},
	}
	since := sinceFlag(c)
	c.RunE = func(c *cobra.Command, args []string) error {
		name, file := args[0], args[len(args)-1]
		if len(args) == 1 {
			if name = strings.TrimSuffix(filepath.Base(file), filepath.Ext(file)); file == "-" {
				return cli.Usagef("specify the NAME of the policy before -")
			}
		}
		text, err := cli.ReadAll(c, file)
		if err != nil {
			return err
		}
		if len(bytes.TrimSpace(text)) == 0 {
			cli.Warn(c, "the proposed policy is empty, so the result is that of deleting the policy")
		}
		cluster, err := cli.Connect(c)
		if err != nil {
			return err
		}
		cli.Spinner.Start("replaying the audit logs")
		out, err := cluster.WhatIf(c.Context(), name, string(text), time.Time(*since))
		if err != nil {
			return err
		}
		// A file that is not named after its policy must not pass as harmless.
		if len(args) == 1 && out.Coverage.GetReplayed() == 0 {
			if _, err := cluster.Auth().ReadPolicy(c.Context(), &conclavev1.ReadPolicyRequest{Name: name}); err != nil {
				return cli.Usagef("no caller used a policy named %q, and it does not exist or you cannot read it; specify the NAME of the policy before FILE", name)
			}
		}
		sections := slices.Concat(effectOf(out.Denied, "denied"), effectOf(out.Allowed, "newly allowed"), cli.Sections{coverageOf(name, out.Coverage)})
		if err := cli.ShowMessage(c, out, sections); err != nil {
			return err
		}
		if err := warnOfGaps(c, name, out.Coverage); err != nil || out.Denied.GetRequests() == 0 {
			return err
		}
		return cli.ErrReported
	}
	return c
}

func effectOf(e *conclavev1.PolicyEffect, outcome string) cli.Sections {
	if e.GetRequests() == 0 {
		return cli.Sections{cli.Linef("No recorded request would be %s.", outcome)}
	}
	t, listed := cli.NewTable("CALLER", "KIND", "ID", "REQUESTS", "LAST", "EXAMPLES"), uint64(0)
	for _, who := range e.Callers {
		listed += who.Requests
		t.Add(who.IdentityName, who.IdentityKind, cmp.Or(who.EntityId, who.IdentityId), fmt.Sprint(who.Requests), cli.FormatTime(who.Last.AsTime()), strings.Join(who.Examples, "; "))
	}
	if listed < e.Requests {
		t.Add("(other callers)", "", "", fmt.Sprint(e.Requests-listed), "", "")
	}
	return cli.Sections{cli.Linef("%s would be %s:", cli.Plural(e.Requests, "request"), outcome), t}
}

func coverageOf(name string, c *conclavev1.ReplayCoverage) cli.Facts {
	facts := cli.Facts{
		{"Policy", name},
		{"Period", cli.FormatTime(c.GetSince().AsTime()) + " to " + cli.FormatTime(c.GetUntil().AsTime())},
		{"Nodes", cmp.Or(strings.Join(c.GetNodes(), ", "), "none")},
		{"Replayed", cli.Plural(c.GetReplayed(), "request")},
		{"Unknown", cli.Plural(c.GetUnknown(), "request")},
	}
	for _, reason := range slices.Sorted(maps.Keys(c.GetUnknownReasons())) {
		facts = append(facts, [2]string{"", fmt.Sprintf("%d: %s", c.UnknownReasons[reason], reason)})
	}
	return facts
}

// warnOfGaps fails if a node has not answered.
func warnOfGaps(c *cobra.Command, name string, coverage *conclavev1.ReplayCoverage) (failed error) {
	if coverage.GetReplayed() == 0 {
		cli.Warn(c, fmt.Sprintf("no caller with the policy %q made a request in this period", name))
	}
	for _, gap := range coverage.GetGaps() {
		missing := "requests"
		if gap.Before != nil {
			missing = "requests before " + cli.FormatTime(gap.Before.AsTime())
		} else {
			failed = cli.ErrReported
		}
		cli.Warn(c, fmt.Sprintf("the %s of node %s are missing: %s", missing, gap.Node, gap.Reason))
	}
	return failed
}

func policyUnused() *cobra.Command {
	c := &cobra.Command{
		Use: "unused [NAME]", Short: "List the permissions that nobody has used",
		Long: `List the capabilities in a policy that no request in the audit logs of all nodes
has used. Without NAME, the command examines every policy except root and
default.

The command requires the read capability on sys/policies/unused/NAME, and read
and sudo on sys/audit-search. It exits with code 2 if a node did not respond.`,
		Example: `  conclave policy unused billing --since 90d
  conclave policy unused -o json`,
		Args: cobra.MaximumNArgs(1),
	}
	since := sinceFlag(c)
	c.RunE = func(c *cobra.Command, names []string) error {
		cluster, err := cli.Connect(c)
		if err == nil && len(names) == 0 {
			names, err = policyNames(c, cluster)
			names = slices.DeleteFunc(names, func(name string) bool { return name == "root" || name == "default" })
		}
		if err != nil {
			return err
		}
		cli.Spinner.Start("replaying the audit logs")
		all, err := cluster.UnusedPermissionsOfAll(c.Context(), names, time.Time(*since))
		if err != nil {
			return err
		}
		sections, byName := cli.Sections{}, map[string]json.RawMessage{}
		var failed error
		for _, name := range names {
			out := all[name]
			if byName[name], err = (protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}).Marshal(out); err != nil {
				return err
			}
			t := cli.NewTable("LINE", "PATH", "UNUSED", "USED")
			for _, r := range out.Rules {
				t.Add(fmt.Sprint(r.Line), r.Path, strings.Join(r.Unused, ", "), strings.Join(r.Used, ", "))
			}
			sections = append(sections, coverageOf(name, out.Coverage), t.Or(cli.Line("Every permission was used.")))
			failed = cmp.Or(warnOfGaps(c, name, out.Coverage), failed)
		}
		if len(names) == 0 {
			sections = append(sections, cli.Line("There are no policies besides root and default."))
		}
		return cmp.Or(cli.Show(c, byName, sections), failed)
	}
	return c
}
