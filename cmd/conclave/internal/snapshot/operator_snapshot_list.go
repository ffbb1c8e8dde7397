package snapshot

import (
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// View is a stored snapshot in the output of a command.
type View struct {
	Name            string     `json:"name"`
	Created         time.Time  `json:"created"`
	Size            uint64     `json:"size"`
	Node            string     `json:"node"`
	Location        string     `json:"location"`
	Expires         *time.Time `json:"expires,omitempty"`
	ShareGeneration uint32     `json:"share_generation,omitempty"`
	Extra           bool       `json:"extra,omitempty"`
}

func (a View) inBucket() bool { return strings.Contains(a.Location, "://") }

func snapshotList() *cobra.Command {
	var store storeFlags
	c := &cobra.Command{
		Use: "list", Short: "List scheduled snapshots, newest first", Args: cli.Positional(),
		Long: `List scheduled snapshots, newest first.

GENERATION identifies the key shares that decrypt a snapshot. Each share shows
its generation after "-g". If the cluster is lost, specify the bucket and an
access key.`,
		Example: `  conclave operator snapshot list
  conclave operator snapshot list \
    --url https://s3.eu-central-1.amazonaws.com --region eu-central-1 \
    --bucket acme-backup --prefix conclave/ --key-id AKIAEXAMPLE`,
		RunE: func(c *cobra.Command, _ []string) error {
			found, err := store.snapshots(c)
			switch {
			case err != nil:
				return err
			case len(found.all) == 0:
				return cli.Show(c, found.all, cli.Line("No scheduled snapshots found. Run `conclave operator snapshot schedule set` to schedule them."))
			case store.Bucket == "":
				return cli.Show(c, found.all, Table(found.all))
			}
			t := cli.NewTable("SNAPSHOT", "CREATED", "SIZE")
			for _, a := range found.all {
				t.Add(a.Name, cli.FormatTime(a.Created), humanize.IBytes(a.Size))
			}
			return cli.Show(c, found.all, t)
		},
	}
	store.add(c, "list this bucket directly, without the cluster")
	return c
}

// Table lists stored snapshots.
func Table(all []View) cli.Table {
	t := cli.NewTable("SNAPSHOT", "CREATED", "SIZE", "NODE", "LOCATION", "EXPIRES", "GENERATION", "KIND")
	for _, a := range all {
		expires, generation, kind := "never", "unknown", "scheduled"
		if a.Expires != nil {
			expires = cli.FormatTime(*a.Expires)
		}
		if a.ShareGeneration != 0 {
			generation = cli.FormatNonZero(a.ShareGeneration)
		}
		if a.Extra {
			kind = "extra"
		}
		t.Add(a.Name, cli.FormatTime(a.Created), humanize.IBytes(a.Size), a.Node, a.Location, expires, generation, kind)
	}
	return t
}

// ViewOf converts a stored snapshot for output.
func ViewOf(a *conclavev1.BackupArchive) View {
	v := View{
		Name: a.GetName(), Created: a.GetCreated().AsTime(), Size: a.GetSize(), Node: a.GetNode(), Location: a.GetLocation(),
		ShareGeneration: a.GetShareGeneration(), Extra: a.GetExtra(),
	}
	if a.GetExpires() != nil {
		expires := a.GetExpires().AsTime()
		v.Expires = &expires
	}
	return v
}

func listArchives(c *cobra.Command, cluster *client.Client) ([]View, error) {
	all := []View{}
	var input any
	for {
		var page struct {
			Archives []View  `json:"archives"`
			Next     *string `json:"next_after"`
		}
		if err := cli.Request(c.Context(), cluster, "read", "sys/snapshots/archives", input, &page); err != nil {
			return nil, err
		}
		if all = append(all, page.Archives...); page.Next == nil {
			return all, nil
		}
		input = map[string]string{"after": *page.Next}
	}
}
