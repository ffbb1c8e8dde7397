package main

import (
	"errors"
	"io"
	"os"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

func snapshotCommand() *cobra.Command {
	return group("snapshot", "Back up and restore the cluster", snapshotSave(), snapshotVerify(), snapshotRestore(), snapshotRehearse(), snapshotList(), snapshotFetch(), scheduleCommand())
}

func snapshotSave() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "save FILE", Short: "Save a snapshot of the cluster",
		Long: `Save a snapshot of the cluster. The cluster keeps serving requests.

The snapshot is encrypted. Decrypting it requires the current key shares, so
keep them for as long as you keep the snapshot.`,
		Example: `  conclave operator snapshot save monday.archive`,
		Args:    positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if old, err := os.Stat(args[0]); err == nil && old.Mode().IsRegular() && old.Size() > 0 {
				if err := confirm(c, "This overwrites the file %s (last modified %s).", printable(args[0]), when(old.ModTime())); err != nil {
					return err
				}
			}
			busy.start("saving the snapshot")
			size, err := saveTo(c, cluster, args[0])
			if err != nil {
				return err
			}
			return show(c, map[string]any{"file": args[0], "bytes": size}, linef("Saved the snapshot to %s (%s). Decrypting it requires the current key shares.", args[0], bytesText(uint64(size))))
		},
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
	files, err := replacing(path)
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
		return 0, errors.Join(err, files.discard())
	}
	return size, files.rename()
}
