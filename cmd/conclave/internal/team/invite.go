package team

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/access"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// inviteAndAdd prints the invitation even if add fails, because the name is taken by then.
func inviteAndAdd(c *cobra.Command, path string, in *conclavev1.AddTeamMemberRequest, add func() (*conclavev1.MemberReport, error)) error {
	if err := checkRole(c, path, in); err != nil {
		return err
	}
	request := &conclavev1.CreateInvitationRequest{Name: in.Member}
	if method, name, ok := strings.Cut(in.Member, ":"); ok {
		request.AuthPath, request.Name = method, name
	}
	t, err := access.Invite(c, request)
	if errors.Is(err, client.ErrDenied) && cmp.Or(request.AuthPath, "userpass") == "userpass" {
		t, err = access.InviteNew(c, request.Name)
	}
	switch {
	case errors.Is(err, client.ErrAlreadyExists):
		return fmt.Errorf("omit --invite to add a person who has a login: %w", err)
	case errors.Is(err, client.ErrDenied) && cli.HasOnlyTeamRoles(c):
		return &client.Error{Reason: client.ErrDenied, Message: "a team role does not allow inviting" + advice.AskAnOperator}
	case errors.Is(err, client.ErrDenied):
		return fmt.Errorf("a team role does not allow inviting; ask an operator, or if you are one, add --context ops: %w", err)
	case err != nil:
		return err
	}
	in.Member = t.Invitee.GetAuthPath() + ":" + t.Name
	text := cli.Sections{cli.Line(cmp.Or(t.GetLink(), t.Token))}
	r, failed := add()
	if failed == nil {
		text = append(cli.Sections{reportText(c, r)}, text...)
	} else {
		failed = fmt.Errorf("%s is invited, but has no role; repeat the command without --invite: %w", cli.Printable(t.Name), failed)
	}
	encoding, shown := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}, cli.Object{}
	report, err := encoding.Marshal(r)
	if err = cmp.Or(err, json.Unmarshal(report, &shown)); err == nil {
		shown["invitation"], err = encoding.Marshal(t)
	}
	return cmp.Or(err, cli.Show(c, shown, text), failed)
}

// checkRole finds a mistyped team, role or environment before the user is created.
func checkRole(c *cobra.Command, path string, in *conclavev1.AddTeamMemberRequest) error {
	if !slices.Contains([]string{"viewer", "developer", "admin"}, in.Role) {
		return cli.Usagef("specify --role viewer, developer or admin")
	}
	t, err := cli.CallRoute(c, "read", path, new(conclavev1.TeamRequest), new(conclavev1.Team))
	if err != nil {
		return err
	}
	for _, name := range in.Environments {
		if !slices.ContainsFunc(t.Environments, func(e *conclavev1.TeamEnvironment) bool { return e.Name == name }) {
			return cli.Usagef("the team has no environment %q; see 'conclave team show'", name)
		}
	}
	return nil
}
