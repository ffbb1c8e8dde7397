package team

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

func addLimited(c *cobra.Command, path string, who *conclavev1.AddTeamMemberRequest, service string, ttl time.Duration, additive bool) (*conclavev1.MemberReport, error) {
	add := func(dryRun bool) (*conclavev1.MemberReport, error) {
		return cli.CallRoute(c, "write", path+"/add-limited", &conclavev1.AddLimitedMemberRequest{
			Member: who.Member, Group: who.Group, Role: who.Role, Environments: who.Environments, Service: service, TtlSeconds: uint64(ttl / time.Second), DryRun: dryRun, Additive: additive,
		}, new(conclavev1.MemberReport))
	}
	r, err := add(true)
	if err == nil && len(r.Targets) > 0 {
		err = cli.Confirm(c, "%s", cli.Printable(fmt.Sprintf("%s can also read %s, which %s refers to.", who.Member, commas(titlesOf(r.Targets)), service)))
	}
	if err != nil {
		return nil, err
	}
	return add(false)
}

// variablesPath matches MOUNT/TEAM/SERVICE/ENVIRONMENT/config.
var variablesPath = lazyregexp.New(`^.+/([^/]+/[^/]+)/([^/]+)/config$`)

// titlesOf names the variables of an environment as a team does, and any other secret by its path.
func titlesOf(paths []string) (titles []string) {
	for _, path := range paths {
		titles = append(titles, variablesPath.ReplaceAllString(path, "$1 ($2)"))
	}
	return titles
}
