package team

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func chooseMember(c *cobra.Command, name *string, group bool) error {
	if group {
		return nil
	}
	return cli.ChoosePerson(c, name)
}

func addCommand() *cobra.Command {
	in := new(conclavev1.AddTeamMemberRequest)
	var service string
	var invite, additive bool
	var ttl cli.Duration
	c := &cobra.Command{
		Use: "add TEAM NAME", Short: "Add a member, or change a member's role", Args: cli.Positional("TEAM", "NAME"),
		Long: `Give a person or a group of the identity provider a role. NAME is a login name,
or METHOD:NAME if several auth methods fit. The person need not have logged in.

A viewer reads secrets. A developer also writes them. An admin also destroys
and shares them, and manages services, service tokens and members.

--service and --ttl limit the role of a viewer or developer. A limited role
replaces an equal or higher role for all services, and adds to a lower one.
Without these flags, a change of role keeps the member's limits in each
environment. A member with only limited roles needs them for a further one.`,
		Example: "  conclave team add web bob --role developer --env dev --env staging\n  conclave team add web ldap:engineering --group --role viewer --env dev\n" +
			"  conclave team add web carl --role developer --env dev --service orders --ttl 14d\n  conclave team add web sam --role developer --env dev --invite",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			if in.Member = args[1]; in.Role == "" {
				return cli.Usagef("specify --role viewer, developer or admin")
			}
			limited := service != "" || c.Flags().Changed("ttl")
			switch {
			case len(in.Environments) == 0:
				return cli.Usagef("specify the environments of the role, as in --env dev --env staging; `conclave team list` shows them")
			case additive && !limited:
				return cli.Usagef("--additive requires --service or --ttl")
			case c.Flags().Changed("ttl") && time.Duration(ttl) < time.Second:
				return cli.Usagef("--ttl requires a duration, such as 14d")
			}
			add := func() (*conclavev1.MemberReport, error) {
				if limited {
					return addLimited(c, path, in, service, time.Duration(ttl), additive)
				}
				return cli.CallRoute(c, "write", path+"/add", in, new(conclavev1.MemberReport))
			}
			if invite && service != "" && !cli.MayAsk(c) { // the service's targets are known only after the invitation
				if err := cli.Confirm(c, "%s can also read any secrets that %s refers to.", cli.Printable(in.Member), cli.Printable(service)); err != nil {
					return err
				}
			}
			if invite {
				return inviteAndAdd(c, path, in, add)
			}
			if err := chooseMember(c, &in.Member, in.Group); err != nil {
				return err
			}
			r, err := add()
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, reportText(c, r))
		}),
	}
	c.Flags().StringVar(&in.Role, "role", "", "`role`: viewer, developer or admin")
	c.Flags().StringSliceVar(&in.Environments, "env", nil, "`environment` of the role; repeatable and required")
	c.Flags().BoolVar(&in.Group, "group", false, "treat NAME as an LDAP or OIDC group")
	c.Flags().StringVar(&service, "service", "", "limit the role to the service with this `name`")
	c.Flags().Var(&ttl, "ttl", "let the role expire after this `duration`, such as 14d")
	c.Flags().BoolVar(&invite, "invite", false, "create the user and print an invitation")
	c.Flags().BoolVar(&additive, "additive", false, "make a limited role from before 0.6.0 add to the member's other roles")
	c.MarkFlagsMutuallyExclusive("invite", "group")
	return cli.WithYes(c)
}

func removeCommand() *cobra.Command {
	in := new(conclavev1.RemoveTeamMemberRequest)
	c := &cobra.Command{
		Use: "remove TEAM NAME", Short: "Remove a member, and list what they read", Args: cli.Positional("TEAM", "NAME"),
		Long: `Remove the roles of a person or group immediately. The report covers all
environments that you manage, also with --env. It lists the credentials that the
person read and that were not replaced since, the access that remains, and the
commands to run. To see it again later, add --dry-run. The last admin of an
environment cannot be removed.

No report shows values that the person got under another name or saw only in a
proposal, or the schedules and webhooks that they set up.`,
		Example: "  conclave team remove web bob\n  conclave team remove web bob --env prod",
		RunE: onTeam(func(c *cobra.Command, path string, args []string) error {
			in.Member = args[1]
			if err := chooseMember(c, &in.Member, in.Group); err != nil {
				return err
			}
			r, err := cli.CallRoute(c, "write", path+"/remove", in, new(conclavev1.MemberReport))
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, leaverText(c, r, nil, in.DryRun))
		}),
	}
	c.Flags().StringSliceVar(&in.Environments, "env", nil, "`environment` to leave; repeatable (default all that you manage)")
	c.Flags().BoolVar(&in.Group, "group", false, "treat NAME as an LDAP or OIDC group")
	c.Flags().StringVar(&in.Service, "service", "", "remove only the role for the service with this `name`, or with \"*\", the temporary role for all")
	c.Flags().BoolVar(&in.DryRun, "dry-run", false, "show the report without changing anything")
	return c
}

// OffboardCommand returns "conclave access offboard".
func OffboardCommand() *cobra.Command {
	in := new(conclavev1.OffboardRequest)
	c := cli.WithYes(&cobra.Command{
		Use: "offboard NAME", Short: "Disable a person, and list what they read", Args: cli.Positional("NAME"),
		Long: `Disable a person's entity, remove their team roles, and revoke their tokens and
unused enrollment tokens and invitations. The report lists the secrets that they
read and that were not replaced since, and what remains.

NAME is a login name, METHOD:NAME, entity:NAME, or the name or ID of an entity.
A name that several people have is rejected.`,
		Example: "  conclave access offboard bob --dry-run\n  conclave access offboard ldap:bob",
		RunE: func(c *cobra.Command, args []string) error {
			in.Person = args[0]
			if err := cli.ChoosePerson(c, &in.Person); err != nil {
				return err
			}
			if !in.DryRun {
				if err := cli.Confirm(c, "This disables %s, and revokes their tokens with the credentials issued to them.", cli.Printable(in.Person)); err != nil {
					return err
				}
			}
			r, err := cli.CallRoute(c, "write", "sys/access/offboard", in, new(conclavev1.MemberReport))
			if err != nil {
				return err
			}
			first := fmt.Sprintf("Disabled %s (entity %s), and revoked %s.", r.Name, r.EntityId, count(r.RevokedTokens, "token"))
			return cli.ShowMessage(c, r, leaverText(c, r, lines{first}, in.DryRun))
		},
	})
	c.Flags().BoolVar(&in.DryRun, "dry-run", false, "show the report without changing anything")
	return c
}
