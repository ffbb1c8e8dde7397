package team

import (
	"cmp"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func activityCommand() *cobra.Command {
	var since cli.Duration
	c := &cobra.Command{
		Use: "activity TEAM", Short: "List who changed a team's secrets, access and controls", Args: cli.Positional("TEAM"),
		Example: "  conclave team activity web --since 30d",
		RunE: onTeam(func(c *cobra.Command, path string, _ []string) error {
			in := &conclavev1.TeamActivityRequest{SinceSeconds: uint64(time.Duration(since) / time.Second)}
			r, err := cli.CallRoute(c, "read", path+"/activity", in, new(conclavev1.TeamActivity))
			if err != nil {
				return err
			}
			text := cli.Sections{activityTable(r).Or(cli.Line("No changes found."))}
			if len(r.NotCovered) > 0 {
				text = append(text, cli.Line("Not covered: "+cli.Printable(strings.Join(r.NotCovered, " "))))
			}
			return cli.ShowMessage(c, r, text)
		}),
	}
	c.Flags().Var(&since, "since", "list the changes of this `duration` (default 7d)")
	return c
}

// activityTable has the console's sentences at a terminal. A script gets them after the released
// columns.
func activityTable(r *conclavev1.TeamActivity) cli.Table {
	sentences, objects := cli.NewTable("TIME", "BY", "CHANGE"), cli.NewTable("TIME", "BY", "OBJECT", "CHANGE", "SUMMARY")
	for _, x := range r.Changes {
		at := cli.FormatTime(x.Time.AsTime())
		sentences.Add(at, x.By, cmp.Or(x.GetSentence(), x.Object+": "+x.Detail))
		objects.Add(at, x.By, x.Object, x.Detail, x.GetSentence())
	}
	if term.IsTerminal(int(os.Stdout.Fd())) {
		return sentences
	}
	return objects
}
