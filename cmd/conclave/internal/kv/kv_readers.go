package kv

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func kvReaders() *cobra.Command {
	return &cobra.Command{
		Use:   "readers PATH",
		Short: "List the readers of a secret and the versions they use",
		Long: `List the readers of a secret and the versions they use. The most recent reader
is listed first. Readers that have stopped follow in a second table, and the
variables that refer to the secret in a third.

Reads from the last few seconds may be missing. For a reader that acknowledges
versions, as "conclave run" does, only the acknowledged version is shown.`,
		Example:           "  conclave kv readers secret/app/db",
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			all, err := kv.Readers(c.Context(), path)
			if err != nil {
				return err
			}
			about := cli.Facts{{"Current version", cli.FormatNonZero(all.Current)}}
			if all.Forgotten > 0 {
				about = append(about, [2]string{"Older readers not shown", fmt.Sprint(all.Forgotten)})
			}
			for _, gap := range all.Gaps {
				about = append(about, [2]string{"INCOMPLETE", gap})
			}
			about = append(about, [2]string{"Also used by", reference.Services(nil, all.HiddenDependents)})
			dependents := cli.NewTable("USED BY", "VARIABLE", "FIELD")
			for _, d := range all.Dependents {
				dependents.Add(d.Service+" ("+d.Environment+")", d.Variable, d.Field)
			}
			none := "No readers found. A read appears here within 10 seconds."
			if len(all.Stopped) > 0 {
				none = "No current readers."
			}
			return cli.Show(c, all, cli.Sections{
				about, readerTable("READER", all.Readers).Or(cli.Line(none)), readerTable("STOPPED READER", all.Stopped).Or(cli.Facts{}),
				dependents.Or(cli.Facts{}),
			})
		},
	}
}

func readerTable(title string, all []client.Reader) cli.Table {
	yes := map[bool]string{true: "yes"}
	t := cli.NewTable(title, "KIND", "VERSION", "CONFIRMED", "FIRST READ", "LAST READ", "ID", "ENTITY", "WRAPPED", "HOST", "INSTANCE", "MAY STILL RUN")
	for _, r := range all {
		confirmed := yes[r.Confirms]
		if r.Unread {
			confirmed = "unread"
		}
		t.Add(cmp.Or(r.Person, r.Name), r.Kind, cli.FormatNonZero(r.Version), confirmed, cli.FormatTime(r.First), cli.FormatTime(r.Last), r.ID, r.Entity, yes[r.Wrapped],
			r.Host, r.Instance, yes[r.Untracked])
	}
	return t
}
