package team

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// askBeforeWidening keeps a person's change of a role from also giving a member more
// environments or services. Scripts get a warning from the server.
func askBeforeWidening(c *cobra.Command, path string, in *conclavev1.AddTeamMemberRequest) error {
	if !cli.MayAsk(c) {
		return nil
	}
	t, err := cli.CallRoute(c, "read", path, new(conclavev1.TeamRequest), new(conclavev1.Team))
	if err != nil { // adding does not require reading the team
		return nil
	}
	var present, others []string
	limited := ""
	for _, m := range t.Members {
		_, login, _ := strings.Cut(m.Name, ":")
		if m.Group != in.Group || !strings.EqualFold(m.Name, in.Member) && !strings.EqualFold(login, in.Member) {
			continue
		}
		if present = append(present, m.Environment); len(in.Environments) == 0 || slices.Contains(in.Environments, m.Environment) {
			limited = cmp.Or(limited, limitsOf(m))
		}
	}
	for _, e := range t.Environments {
		if !slices.Contains(present, e.Name) {
			others = append(others, e.Name)
		}
	}
	if present = slices.Compact(present); len(in.Environments) == 0 && len(present) > 0 && len(others) > 0 {
		widen, err := cli.AskYesNo(c, fmt.Sprintf("%s becomes %s in %s. Also give that role in %s?", cli.Printable(in.Member), in.Role, commas(present), commas(others)))
		if err != nil {
			return fmt.Errorf("nothing was changed: %w", err)
		}
		if !widen {
			in.Environments = present
		}
	}
	if limited != "" {
		effect := fmt.Sprintf("%s has a role%s. This replaces it with a permanent role for all services.", cli.Printable(in.Member), limited)
		return cli.Confirm(c, "%s", effect)
	}
	return nil
}

func addLimited(c *cobra.Command, path string, who *conclavev1.AddTeamMemberRequest, service string, ttl time.Duration, additive bool) (*conclavev1.MemberReport, error) {
	add := func(dryRun bool) (*conclavev1.MemberReport, error) {
		return cli.CallRoute(c, "write", path+"/add-limited", &conclavev1.AddLimitedMemberRequest{
			Member: who.Member, Group: who.Group, Role: who.Role, Environments: who.Environments, Service: service, TtlSeconds: uint64(ttl / time.Second), DryRun: dryRun, Additive: additive,
		}, new(conclavev1.MemberReport))
	}
	r, err := add(true)
	if err == nil && len(r.Targets) > 0 {
		err = cli.Confirm(c, "%s", cli.Printable(fmt.Sprintf("%s can also read %s, which %s refers to.", who.Member, commas(r.Targets), service)))
	}
	if err != nil {
		return nil, err
	}
	return add(false)
}
