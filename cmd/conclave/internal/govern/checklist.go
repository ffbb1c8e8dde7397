package govern

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// ChecklistCommand returns "conclave checklist".
func ChecklistCommand() *cobra.Command {
	return &cobra.Command{
		Use: "checklist", Short: "Show how far the rollout has come", Args: cli.Positional(),
		Long: `Show the nine steps of a rollout, computed from the current state of all
namespaces. Each step that is not done lists what is missing, and the next
command. The exit code is 0 even if steps are not done.`,
		Example: "  conclave checklist\n  conclave checklist -o json",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			r, err := cluster.Checklist(c.Context())
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, r, checklistText(r))
		}),
	}
}

func checklistText(r *conclavev1.Checklist) fmt.Stringer {
	const shown = 5
	t, notes := cli.NewTable("STEP", "STATE", "FIGURE"), list{heading: "Notes"}
	var details cli.Sections
	for i, s := range r.Steps {
		title, status := fmt.Sprint(i+1, " ", s.Title), "done"
		if !s.Done {
			lines := slices.Clone(s.Missing[:min(len(s.Missing), shown)])
			if s.MissingCount > shown {
				lines = append(lines, fmt.Sprintf("and %d more", s.MissingCount-shown))
			}
			status, details = "not done", append(details, list{title, append(lines, "Next: "+s.Next)})
		}
		t.Add(title, status, fmt.Sprintf("%d of %d %s", s.Count, s.Total, s.Unit))
		for _, note := range s.Notes {
			notes.lines = append(notes.lines, fmt.Sprint(i+1, ": ", note))
		}
	}
	stricter := list{heading: "Settings that could be stricter"}
	for _, s := range r.Suggestions {
		stricter.lines = append(stricter.lines, s.Detail, "  "+s.Next)
	}
	if more := int(r.SuggestionCount) - len(r.Suggestions); more > 0 {
		stricter.lines = append(stricter.lines, fmt.Sprintf("and %d more", more))
	}
	return cli.Sections{t, details, stricter, notes, cli.Linef("%d of %d steps are done.", r.Done, len(r.Steps))}
}
