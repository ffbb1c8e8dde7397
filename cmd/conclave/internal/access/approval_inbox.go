package access

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/inbox"
)

// Approvers has a function for each kind other than requests and evidence packs. It shows the entry
// with an ID or a name, and approves it after a confirmation.
type Approvers map[string]func(c *cobra.Command, id string) error

const kindNames = "request, breakglass, rotation, finding, access, review or evidence"

// readInbox returns the kinds other than requests.
func readInbox(c *cobra.Command) inbox.Inbox {
	return inbox.List(func(path string, in map[string]any, out proto.Message) error {
		switch {
		case path == approvalsPath:
			return nil
		case in == nil:
			in = map[string]any{}
		}
		return cli.Call(c, "read", path, in, out)
	})
}

func approvalList() *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use: "list", Short: "List your requests, and what waits for approval", Args: cli.Positional(),
		Long: `List your requests, and those that you can approve.

At a terminal, or with --all, the list also has the pending break-glass orders,
exceptions, acceptances of findings, access reviews and evidence packs that you
can approve.`,
		RunE: func(c *cobra.Command, _ []string) error {
			out, err := cli.CallRoute(c, "read", approvalsPath, nil, new(conclavev1.ApprovalRequests))
			if err != nil {
				return err
			}
			text := cli.NewTable("ID", "STATE", "REQUESTER", "REQUEST", "REASON")
			for _, r := range out.Requests {
				text.Add(r.Id, stateText(r), r.Requester.GetName(), operationText(r), r.Reason)
			}
			forPerson := term.IsTerminal(int(os.Stdout.Fd())) && cli.Format(c) != "json" && cli.Format(c) != "yaml"
			if !all && (!forPerson || c.Flags().Changed("all")) {
				return cli.ShowMessage(c, out, text.Or(cli.Line("No approval requests found.")))
			}
			others := readInbox(c)
			if err := showInbox(c, out, others); err != nil || all {
				return cmp.Or(err, errors.Join(others.Failures...))
			}
			for _, err := range others.Failures { // only --all promises the other kinds
				cli.Warn(c, err.Error())
			}
			return nil
		},
	}
	c.Flags().BoolVar(&all, "all", false, "include every kind of approval (the default at a terminal)")
	return c
}

func showInbox(c *cobra.Command, out *conclavev1.ApprovalRequests, others inbox.Inbox) error {
	table, requests := cli.NewTable("ID", "STATE", "KIND", "REQUESTER", "REQUEST", "REASON"), []json.RawMessage{}
	for _, x := range others.Items {
		table.Add(x.ID, "pending", x.Kind, x.Requester, x.Subject, x.Reason)
	}
	for _, r := range out.Requests {
		table.Add(r.Id, stateText(r), inbox.Request, r.Requester.GetName(), operationText(r), r.Reason)
		encoded, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(r)
		if err != nil {
			return err
		}
		requests = append(requests, encoded)
	}
	text, notCovered := cli.Sections{table.Or(cli.Line("No approval requests found."))}, []string{}
	if n := len(others.ForOthers); n > 0 {
		notCovered = append(notCovered, fmt.Sprintf("Not shown, because only other people can approve them: %d.", n))
	}
	if line := others.NotCovered(); line != "" {
		notCovered = append(notCovered, line)
	}
	for _, line := range notCovered {
		text = append(text, cli.Line(line))
	}
	return cli.Show(c, map[string]any{"requests": requests, "others": append([]inbox.Item{}, others.Items...), "not_covered": notCovered}, text)
}

// findOther returns the item of another kind that has an ID, or else the error of the request.
func findOther(c *cobra.Command, id string, notFound error) (inbox.Item, error) {
	all := readInbox(c)
	items := slices.Concat(all.Items, all.ForOthers) // the review says why the caller cannot approve
	if i := slices.IndexFunc(items, func(x inbox.Item) bool { return x.ID == id }); i >= 0 {
		return items[i], nil
	}
	return inbox.Item{}, notFound
}

// approveUnknown looks for an ID among the other kinds. It continues only if a person will see the
// review, so that a script never approves a kind that it did not name.
func (a Approvers) approveUnknown(c *cobra.Command, id string, notFound error) error {
	x, err := findOther(c, id, notFound)
	if err != nil {
		if !cli.HasOnlyTeamRoles(c) {
			c.PrintErrln("To approve by a name, such as an incident, or what you cannot list, add --kind.")
		}
		return err
	}
	if !cli.MayAsk(c) {
		return fmt.Errorf("%s is of the kind %s; with --yes or in a script, add --kind %[2]s", cli.Printable(id), x.Kind)
	}
	return a.approveOther(c, x.Kind, id)
}

func (a Approvers) approveOther(c *cobra.Command, kind, id string) error {
	switch {
	case kind == inbox.Evidence:
		return fmt.Errorf("a sign-off is for the file that you have read; run '%s', and then '%s'",
			cli.CommandLine(c, "evidence download "+advice.Quote(cli.Printable(id))+" --out pack.zip"), cli.CommandLine(c, "evidence sign-off pack.zip"))
	case a[kind] == nil:
		return cli.Usagef("--kind must be %s", kindNames)
	case c.Flags().Changed("comment"):
		return cli.Usagef("only the kind request stores a comment; remove --comment")
	}
	return a[kind](c, id)
}

func showOther(c *cobra.Command, id string, notFound error) error {
	x, err := findOther(c, id, notFound)
	if err != nil {
		return err
	}
	return fmt.Errorf("%s is of the kind %s; 'conclave approval approve' shows it before it asks for your approval", cli.Printable(id), x.Kind)
}
