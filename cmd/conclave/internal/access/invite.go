package access

import (
	"cmp"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func authInvite() *cobra.Command {
	in := new(conclavev1.CreateInvitationRequest)
	c := &cobra.Command{
		Use: "invite NAME", Short: "Invite a person to choose a password and a second factor", Args: cli.Positional("NAME"),
		Long: `Create a user, and print an invitation that works once, within 3 days. The
person pastes it into "conclave login". To give a team role too, use
"conclave team add --invite". "conclave enroll token" lists and revokes unused
invitations.

A name that is in use requires --reset. Acceptance then replaces the password
and second factor, and revokes the person's tokens and enrolled certificates.`,
		Example: "  conclave auth invite sam\n  conclave auth invite ben --operator\n  conclave auth invite sam --reset",
		RunE: func(c *cobra.Command, args []string) error {
			in.Name = args[0]
			t, err := Invite(c, in)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, t, cli.Line(cmp.Or(t.GetLink(), t.Token)))
		},
	}
	f := c.Flags()
	f.BoolVar(&in.Operator, "operator", false, "also issue an operator certificate with full access")
	f.BoolVar(&in.Replace, "reset", false, "replace the credentials or the invitation of an existing person")
	f.StringVar(&in.AuthPath, "path", "", "`path` of the userpass method under auth/ (default userpass)")
	f.StringSliceVar(&in.Addresses, "addr", nil, "where the person reaches the cluster, as `host:port` (default: the nodes)")
	return c
}

// Invite creates an invitation, and explains it on standard error. The caller prints it.
func Invite(c *cobra.Command, in *conclavev1.CreateInvitationRequest) (*conclavev1.EnrollmentToken, error) {
	t, err := cli.CallRoute(c, "write", "sys/enrollment/invitations", in, new(conclavev1.EnrollmentToken))
	if err != nil {
		return nil, err
	}
	explainInvitation(c, t)
	return t, nil
}

// InviteNew is Invite for a caller who may invite only unused names, as in the console.
func InviteNew(c *cobra.Command, name string) (*conclavev1.EnrollmentToken, error) {
	t, err := cli.CallRoute(c, "write", "sys/enrollment/invite-new", &conclavev1.InviteNewPersonRequest{Name: name}, new(conclavev1.EnrollmentToken))
	if err != nil {
		return nil, err
	}
	explainInvitation(c, t)
	return t, nil
}

func explainInvitation(c *cobra.Command, t *conclavev1.EnrollmentToken) {
	cli.Spinner.Stop()
	name, login := cli.Printable(t.Name), "conclave login"
	if t.Invitee.GetReplace() && !t.Invitee.GetForTeam() { // InviteNew replaces only an unused invitation
		c.PrintErrf("Any present credentials of %s keep working until the invitation is accepted.\n", name)
		revoke := "token revoke --path " + advice.Quote("auth/"+t.Invitee.GetAuthPath()+"/users/"+t.Name)
		c.PrintErrf("If a computer was lost, run '%s' now, and revoke its certificates.\n", cli.Printable(cli.CommandLine(c, revoke)))
		login += " --method token" // a remembered login would ask for the lost password
	} else {
		c.PrintErrf("Created the user %s.\n", name)
	}
	login = "'" + login + "'"
	if t.Link != nil {
		login = "a browser or in " + login
	}
	c.PrintErrf("Send the invitation privately. It works once in %s, until %s.\n", login, cli.FormatTime(t.Expires.AsTime()))
	if t.CreatedBy == t.Name {
		return
	}
	c.PrintErrf("You could accept it yourself, so you and %s cannot approve each other's requests where two people are required. Proposals and requests for roles are exempt.\n", name)
	if t.Invitee.GetOperator() && t.Invitee.GetAuthPath() == "userpass" {
		c.PrintErrf("To avoid that, the key holders can invite instead, with 'conclave operator setup --recover %s' on a node.\n", advice.Quote(name))
	}
}
