package access

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

const approvalsPath = "sys/approvals"

// ApprovalCommand returns "conclave approval".
func ApprovalCommand(others Approvers) *cobra.Command {
	c := cli.Group("approval", "Approve requests, and require approval for secrets",
		approvalList(), withShow(approvalShow()), withShow(approvalApprove(others)), approvalDeny(), approvalRun(), approvalCancel(),
		approvalRequire(), approvalLift(), approvalRequirements())
	c.Long = `Approve requests, and require approval for secrets.

A request needs approval if its policy rule has a control_group, or if the
secret itself requires approval. To ask for it, add --request-approval REASON to
the command. After the approval, the same command succeeds once.`
	return c
}

func readApproval(c *cobra.Command, id string) (*conclavev1.ApprovalRequest, error) {
	return cli.CallRoute(c, "read", approvalsPath+"/"+id, nil, new(conclavev1.ApprovalRequest))
}

// isNoRequest reports whether readApproval failed because the ID is unknown, or is a secret's path.
func isNoRequest(id string, err error) bool {
	return errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrDenied) && strings.Contains(id, "/")
}

func approvalShow() *cobra.Command {
	return &cobra.Command{
		Use: "show ID", Short: "Show a request with its input and approvals", Args: cli.Positional("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			r, err := readApproval(c, args[0])
			if isNoRequest(args[0], err) {
				return showOther(c, args[0], err)
			}
			if err != nil {
				return err
			}
			if r.Proposal != nil {
				return showProposal(c, r)
			}
			return cli.ShowMessage(c, r, approvalText(c, r))
		},
	}
}

// actorText shows a caller's own identity and its creators. The other identities are merged
// entities and digests of names.
func actorText(a *conclavev1.Actor) string {
	var shown []string
	for i, identity := range a.GetIdentities() {
		if creator, ok := strings.CutPrefix(identity, "creator:"); ok {
			shown = append(shown, "created by "+creator)
		} else if i == 0 {
			shown = append(shown, identity)
		}
	}
	return a.GetName() + " (" + strings.Join(shown, ", ") + ")"
}

// holdersOf names the people with a team's role, such as team.web.prod.admin.
func holdersOf(group string) string {
	if parts := strings.Split(group, "."); len(parts) == 4 && parts[0] == "team" {
		return fmt.Sprintf("the %ss of %s (%s)", parts[3], parts[1], parts[2])
	}
	return group
}

func approvalText(c *cobra.Command, r *conclavev1.ApprovalRequest) cli.Sections {
	inTeamWords := cli.HasOnlyTeamRoles(c)
	fields := cli.NewTable("FIELD", "VALUE")
	fields.Add("state", stateText(r))
	fields.Add("request", operationText(r))
	if r.Version != 0 {
		fields.Add("version", fmt.Sprint(r.Version))
	}
	if inTeamWords {
		fields.Add("requester", r.Requester.GetName())
	} else {
		fields.Add("requester", actorText(r.Requester))
	}
	fields.Add("reason", r.Reason)
	fields.Add("expires", cli.FormatTime(r.Expires.AsTime()))
	if r.Url != nil {
		fields.Add("console", r.GetUrl())
	}
	for _, f := range r.Factors {
		var names []string
		for _, a := range f.Approvers {
			if inTeamWords && a.Group {
				names = append(names, holdersOf(a.Name))
			} else {
				names = append(names, a.Name)
			}
		}
		fields.Add("approvals", fmt.Sprintf("%d of %d from %s", f.Given, f.Approvals, strings.Join(names, ", ")))
	}
	for _, d := range r.Decisions {
		verdict := "approved by"
		if d.Denied {
			verdict = "denied by"
		}
		fields.Add(verdict, strings.TrimSuffix(d.Name+" at "+cli.FormatTime(d.Time.AsTime())+": "+d.Comment, ": "))
	}
	if r.Input == "" || r.Input == "{}" {
		return cli.Sections{fields}
	}
	var input bytes.Buffer
	if err := cli.EncodeYAML(&input, cli.Object{"input": json.RawMessage(r.Input)}); err != nil {
		input.WriteString(r.Input)
	}
	return cli.Sections{fields, printableLines(input.String())}
}

func approvalApprove(others Approvers) *cobra.Command {
	in := new(conclavev1.DecideApprovalRequest)
	var kind string
	c := &cobra.Command{
		Use: "approve ID", Short: "Review and approve a request, an order or an exception", Args: cli.Positional("ID"),
		Long: `Review and approve an entry of "conclave approval list". Approving a proposed
change of variables, or a requested role, applies it with your permissions.

At a terminal, its ID is enough. With --yes or in a script, every kind but
request needs --kind. With --kind, a name can replace the ID:

  breakglass   a break-glass order, or its incident
  rotation     a rotation exception, whose ID is the path of its secret
  finding      the acceptance of a finding
  access       an access exception, or its identity
  review       the sign-off of an access review, or its owner
  evidence     an evidence pack; the command says how to sign off its file`,
		Example: `  conclave approval approve 9d1c... --comment "confirmed by phone"
  conclave approval approve --kind breakglass INC-42`,
		RunE: func(c *cobra.Command, args []string) error {
			if kind != "" && kind != inbox.Request {
				return others.approveOther(c, kind, args[0])
			}
			r, err := readApproval(c, args[0])
			if kind == "" && isNoRequest(args[0], err) {
				return others.approveUnknown(c, args[0], err)
			}
			if err != nil {
				return err
			}
			if r.Proposal != nil {
				return applyProposal(c, r, in.Comment)
			}
			if r.Role != nil {
				return giveRole(c, r, in)
			}
			if yes, _ := c.Flags().GetBool("yes"); r.CanApprove && !yes {
				c.PrintErrln(approvalText(c, r))
				if err := cli.Confirm(c, "This lets %s run the request once.", cli.Printable(r.Requester.GetName())); err != nil {
					return err
				}
			}
			if r, err = cli.CallRoute(c, "write", approvalsPath+"/"+r.Id+"/approve", in, r); err != nil {
				return err
			}
			next := "The request needs more approvals."
			if r.State == "approved" {
				next = "The request can run once until " + cli.FormatTime(r.Expires.AsTime()) + "."
			}
			return cli.ShowMessage(c, r, cli.Linef("Approved %s. %s", approvalSummary(r), next))
		},
	}
	c.Flags().StringVar(&in.Comment, "comment", "", "`text` for the requester and the audit log")
	c.Flags().StringVar(&kind, "kind", "", "`kind` of the entry: "+kindNames)
	return cli.WithYes(c)
}

func approvalSummary(r *conclavev1.ApprovalRequest) string {
	return cli.Printable(operationText(r) + " for " + r.Requester.GetName())
}

func approvalDeny() *cobra.Command {
	in := new(conclavev1.DecideApprovalRequest)
	c := &cobra.Command{
		Use: "deny ID", Short: "Deny a request, even if it was approved", Args: cli.Positional("ID"),
		Example: `  conclave approval deny 9d1c... --comment "use the staging database"`,
		RunE: func(c *cobra.Command, args []string) error {
			r, err := cli.CallRoute(c, "write", approvalsPath+"/"+args[0]+"/deny", in, new(conclavev1.ApprovalRequest))
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, cli.Linef("Denied %s.", approvalSummary(r)))
		},
	}
	c.Flags().StringVar(&in.Comment, "comment", "", "`text` for the requester and the audit log")
	return c
}

func approvalRun() *cobra.Command {
	var field string
	c := &cobra.Command{
		Use: "run ID", Short: "Run your approved request", Args: cli.Positional("ID"),
		Long: `Run your approved request with its stored input, and print the response. Use this
if you cannot repeat the original command with the same input.`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			r, err := cluster.Generic().Call(cli.IdempotentContext(c), &conclavev1.CallRequest{Verb: "write", Path: approvalsPath + "/" + args[0] + "/run"})
			if err != nil {
				return err
			}
			output, err := cli.WithLease(r.Output, r.Lease)
			if err != nil {
				return err
			}
			if string(output) == "{}" {
				return cli.Show(c, output, cli.Linef("Ran the request %s.", args[0]))
			}
			return cmp.Or(cli.ShowResponse(c, "the response", output, field), cli.FailedItems(output))
		}),
	}
	c.Flags().StringVar(&field, "field", "", "print only this `field`")
	return cli.WithIdempotencyKey(c)
}

func approvalCancel() *cobra.Command {
	return &cobra.Command{
		Use: "cancel ID", Short: "Cancel your request", Args: cli.Positional("ID"),
		RunE: func(c *cobra.Command, args []string) error {
			if _, err := cli.CallRoute(c, "delete", approvalsPath+"/"+args[0], nil, new(conclavev1.Nothing)); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"id": args[0]}, cli.Linef("Canceled the request %s.", args[0]))
		},
	}
}

func operationText(r *conclavev1.ApprovalRequest) string {
	if r.Proposal != nil {
		return "change " + destinationOf(r)
	}
	if r.Role != nil {
		return "be " + inbox.DescribeRole(r.Role)
	}
	if r.Affects == nil {
		return r.Operation + " " + r.Path
	}
	return r.Operation + " " + r.Path + " (" + r.GetAffects() + ")"
}
