package snapshot

import (
	"errors"
	"io"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// Command returns "conclave operator snapshot".
func Command(export *cobra.Command) *cobra.Command {
	return cli.Group("snapshot", "Back up and restore the cluster", snapshotSave(), snapshotVerify(), snapshotRestore(), snapshotRehearse(), snapshotList(), snapshotFetch(), export, scheduleCommand())
}

func snapshotSave() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "save FILE", Short: "Save a snapshot of the cluster",
		Long: `Save a snapshot of the cluster. The cluster keeps serving requests.

The snapshot is encrypted. Decrypting it requires the current key shares, so
keep them for as long as you keep the snapshot.`,
		Example: `  conclave operator snapshot save monday.archive`,
		Args:    cli.Positional("FILE"),
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			if old, err := os.Stat(args[0]); err == nil && old.Mode().IsRegular() && old.Size() > 0 {
				if err := cli.Confirm(c, "This overwrites the file %s (last modified %s).", cli.Printable(args[0]), cli.FormatTime(old.ModTime())); err != nil {
					return err
				}
			}
			cli.Spinner.Start("saving the snapshot")
			size, err := saveTo(c, cluster, args[0])
			if err != nil {
				return err
			}
			return cli.Show(c, map[string]any{"file": args[0], "bytes": size}, cli.Linef("Saved the snapshot to %s (%s). Decrypting it requires the current key shares.", args[0], humanize.IBytes(uint64(size))))
		}),
	})
}

// saveTo writes beside the file, which is there once it is whole.
func saveTo(c *cobra.Command, cluster *client.Client, path string) (size int64, err error) {
	parts, err := cluster.Sys().SaveSnapshot(c.Context(), new(conclavev1.SaveSnapshotRequest))
	if err != nil {
		return 0, err
	}
	first, err := parts.Recv() // refusals come before there is a file
	if err != nil {
		return 0, err
	}
	files, err := cli.ReplacementFiles(path)
	if err != nil {
		return 0, err
	}
	f := files[0]
	for next := first; err == nil; next, err = parts.Recv() {
		var n int
		if n, err = f.WriteAt(next.GetData(), size); err != nil {
			break
		}
		size += int64(n)
	}
	if errors.Is(err, io.EOF) {
		err = errors.Join(f.Truncate(size), f.Sync(), f.Close())
	}
	if err != nil {
		return 0, errors.Join(err, files.Discard())
	}
	return size, files.Rename()
}
