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
	return group("snapshot", "Save the state of the cluster, and bring secrets back", snapshotSave(), snapshotVerify(), snapshotRestore(), snapshotRehearse(), snapshotList(), snapshotFetch(), scheduleCommand())
}

func snapshotSave() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "save FILE", Short: "Save the state of the cluster to an archive",
		Long: `Save the state of the cluster to an archive, while everybody works.

The archive is sealed. It opens with the key shares that the cluster has now, so keep these as long as the archive.`,
		Example: `  conclave operator snapshot save monday.archive`,
		Args:    positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if old, err := os.Stat(args[0]); err == nil && old.Mode().IsRegular() && old.Size() > 0 {
				if err := confirm(c, "The file %s of %s will be replaced.", printable(args[0]), when(old.ModTime())); err != nil {
					return err
				}
			}
			busy.start("saving the state")
			size, err := saveTo(c, cluster, args[0])
			if err != nil {
				return err
			}
			return show(c, map[string]any{"file": args[0], "bytes": size}, linef("The archive %s has %d bytes. It opens with the key shares that the cluster has now.", args[0], size))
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
