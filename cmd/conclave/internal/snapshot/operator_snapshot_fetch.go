package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/internal/bucket"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

func snapshotFetch() *cobra.Command {
	var store storeFlags
	var out string
	c := cli.WithYes(&cobra.Command{
		Use: "fetch [NAME]", Short: "Download a scheduled snapshot", Args: cli.Positional("[NAME]"),
		Long: `Download a scheduled snapshot, by default the latest one.

The cluster authorizes the download, and this machine must be able to reach the
object store. If the cluster is lost, specify the bucket and an access key.`,
		Example: `  conclave operator snapshot fetch --out newest.archive
  conclave operator snapshot fetch --out newest.archive \
    --url https://s3.eu-central-1.amazonaws.com --region eu-central-1 \
    --bucket acme-backup --prefix conclave/ --key-id AKIAEXAMPLE`,
		RunE: func(c *cobra.Command, args []string) error {
			from, err := store.snapshots(c)
			if err != nil {
				return err
			}
			a, err := from.choose(args)
			if err != nil {
				return err
			}
			if out == "" {
				out = filepath.Base(a.Name)
			}
			if old, err := os.Stat(out); err == nil && old.Mode().IsRegular() && old.Size() > 0 {
				if err := cli.Confirm(c, "This overwrites the file %s (last modified %s).", cli.Printable(out), cli.FormatTime(old.ModTime())); err != nil {
					return err
				}
			}
			if err := from.fetch(c.Context(), a, out); err != nil {
				return err
			}
			return cli.Show(c, map[string]any{"name": a.Name, "file": out, "bytes": a.Size},
				cli.Linef("Fetched the snapshot of %s (%s) to %s.", cli.FormatTime(a.Created), humanize.IBytes(a.Size), out))
		},
	})
	c.Flags().StringVar(&out, "out", "", "`file` to write (default: the name of the snapshot)")
	store.add(c, "read this bucket directly, without the cluster")
	return c
}

// snapshots are those of a schedule or of a bucket.
type snapshots struct {
	// all has the newest first.
	all []View
	// link tells how to download one from its bucket.
	link func(context.Context, View) (*conclavev1.FetchSnapshotResponse, error)
}

func scheduledSnapshots(c *cobra.Command) (*snapshots, error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, err
	}
	all, err := listArchives(c, cluster)
	return &snapshots{all, func(ctx context.Context, a View) (*conclavev1.FetchSnapshotResponse, error) {
		return askForLink(ctx, cluster, a.Name)
	}}, err
}

func askForLink(ctx context.Context, cluster *client.Client, name string) (*conclavev1.FetchSnapshotResponse, error) {
	link := new(conclavev1.FetchSnapshotResponse)
	err := cli.Request(ctx, cluster, "read", "sys/snapshot/fetch", map[string]string{"name": name}, link)
	return link, err
}

// choose returns the snapshot that args name, or else the newest.
func (s *snapshots) choose(args []string) (View, error) {
	if len(args) > 0 {
		i := slices.IndexFunc(s.all, func(a View) bool { return a.Name == args[0] })
		if i < 0 {
			return View{}, fmt.Errorf("there is no snapshot %s; see `conclave operator snapshot list`", cli.Printable(args[0]))
		}
		return s.all[i], nil
	}
	if len(s.all) == 0 {
		return View{}, errors.New("the cluster has no scheduled snapshots; run `conclave operator snapshot schedule set`")
	}
	// The newest could be that of the empty cluster that replaces the lost one.
	var newest string
	seen := map[string]bool{}
	for _, a := range s.all {
		if cluster, _, _ := parseSnapshotName(a.Name); !seen[cluster] {
			seen[cluster], newest = true, newest+"\n  "+a.Name
		}
	}
	if len(seen) > 1 {
		return View{}, fmt.Errorf("the bucket has snapshots of %d clusters; name one. The newest of each are:%s", len(seen), newest)
	}
	return s.all[0], nil
}

// fetch writes a snapshot to a file, which exists once it is complete and verified.
func (s *snapshots) fetch(ctx context.Context, a View, path string) error {
	cli.Spinner.Start("downloading the snapshot")
	files, err := cli.ReplacementFiles(path)
	if err != nil {
		return err
	}
	f := files[0]
	if err = s.copy(ctx, a, io.NewOffsetWriter(f, 0)); err == nil {
		if _, err = snapfile.Scan(io.NewSectionReader(f, 0, int64(a.Size)), nil); err != nil {
			err = fmt.Errorf("%s fails verification: %s", cli.Printable(a.Name), fault.From(err).Msg)
		}
	}
	if err == nil {
		err = errors.Join(f.Truncate(int64(a.Size)), f.Sync(), f.Close())
	}
	if err != nil {
		return errors.Join(err, files.Discard())
	}
	return files.Rename()
}

func (s *snapshots) copy(ctx context.Context, a View, w io.Writer) error {
	if a.inBucket() {
		link, err := s.link(ctx, a)
		if err != nil {
			return err
		}
		return bucket.Download(outbound.WithEnvironmentProxy(ctx), link, a.Size, w)
	}
	f, err := a.open()
	if err != nil {
		return err
	}
	defer f.Close()
	n, err := io.Copy(w, f)
	if err == nil && uint64(n) != a.Size {
		err = fmt.Errorf("%s has %d bytes instead of %d; choose another snapshot", f.Name(), n, a.Size)
	}
	return err
}

// open opens a snapshot that is in a directory.
func (a View) open() (*os.File, error) {
	f, err := os.Open(filepath.Join(a.Location, a.Name))
	if err != nil {
		return nil, fmt.Errorf("the snapshot is on the node %s and cannot be read here; copy it to this machine: %w", a.Node, err)
	}
	return f, nil
}
