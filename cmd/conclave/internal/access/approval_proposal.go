package access

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

func withShow(c *cobra.Command) *cobra.Command {
	c.Flags().Bool("show", false, "reveal the credentials that a proposal sets")
	return c
}

func destinationOf(r *conclavev1.ApprovalRequest) string {
	return fmt.Sprintf("%s (%s)", path.Dir(r.GetProposal()), path.Base(r.GetProposal()))
}

// readProposal also returns its changes as lines of text.
func readProposal(c *cobra.Command, r *conclavev1.ApprovalRequest) (p *conclavev1.VariableProposal, text string, err error) {
	in := new(conclavev1.ReadProposalRequest)
	if p, err = cli.CallRoute(c, "read", r.Path, in, new(conclavev1.VariableProposal)); err != nil || p.Changes == nil {
		return p, "", err
	}
	for _, e := range p.Changes.View.GetEntries() {
		if r.CanApprove && e.After == nil && (e.Action == "add" || e.Action == "change") && !strings.HasPrefix(e.Origin, "version ") {
			in.Reveal = append(in.Reveal, e.Name)
		}
	}
	if show, _ := c.Flags().GetBool("show"); show && len(in.Reveal) > 0 {
		if p, err = cli.CallRoute(c, "read", r.Path, in, new(conclavev1.VariableProposal)); err != nil {
			return nil, "", err
		}
	} else if len(in.Reveal) > 0 {
		text = "Add --show to reveal the proposed values.\n"
	}
	if text = changeview.Text(p.Changes) + text; p.Changes.RestoredVersion != nil {
		text = fmt.Sprintf("Rollback to version %d\n%s", *p.Changes.RestoredVersion, text)
	}
	return p, text, nil
}

func showProposal(c *cobra.Command, r *conclavev1.ApprovalRequest) error {
	p, changes, err := readProposal(c, r)
	if err != nil {
		return err
	}
	if r.CanApprove && !p.Request.CanApprove {
		changes += "Cannot be applied: " + cli.Printable(p.Request.CannotApprove)
	}
	text := approvalText(c, p.Request)
	if changes != "" {
		text = append(text, printableLines(changes))
	}
	return cli.ShowMessage(c, p, text)
}

func applyProposal(c *cobra.Command, r *conclavev1.ApprovalRequest, comment string) error {
	p, changes, err := readProposal(c, r)
	if err != nil {
		return err
	}
	c.PrintErrln(cli.Printable(fmt.Sprintf("%s proposes for %s: %s", r.Requester.GetName(), destinationOf(r), r.Reason)))
	if c.PrintErr(changes); !p.Request.CanApprove {
		return errors.New(cli.Printable(p.Request.CannotApprove))
	}
	if err := cli.Confirm(c, "This changes %s now.", destinationOf(r)); err != nil {
		return err
	}
	in := &conclavev1.ApplyProposalRequest{BaseVersion: &p.Changes.Version, Grant: len(p.Changes.Granted) > 0, Comment: comment}
	out, err := cli.CallRoute(c, "write", r.Path+"/apply", in, new(conclavev1.VariableChanges))
	if err != nil {
		return err
	}
	for _, note := range out.Notes {
		if !slices.Contains(p.Changes.Notes, note) {
			cli.Warn(c, note)
		}
	}
	return cli.ShowMessage(c, out, cli.Linef("%s: %s.", destinationOf(r), changeview.Summary(out)))
}

func giveRole(c *cobra.Command, r *conclavev1.ApprovalRequest, in *conclavev1.DecideApprovalRequest) error {
	if !r.CanApprove {
		return errors.New(cli.Printable(r.CannotApprove))
	}
	name, role := cli.Printable(r.Requester.GetName()), inbox.DescribeRole(r.Role)
	c.PrintErrf("%s gives the reason: %s\n", name, cli.Printable(r.Reason))
	if err := cli.Confirm(c, "This makes %s %s, from now.", name, role); err != nil {
		return err
	}
	out, err := cli.CallRoute(c, "write", r.Path+"/apply", in, new(conclavev1.MemberReport))
	if err != nil {
		return err
	}
	return cli.ShowMessage(c, out, cli.Linef("%s is now %s.", name, role))
}

func stateText(r *conclavev1.ApprovalRequest) string {
	if (r.Proposal != nil || r.Role != nil) && r.State == "used" {
		return "applied"
	}
	return r.State
}
