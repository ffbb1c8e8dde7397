package main

import (
	"errors"
	"fmt"
	"io"
	"os"
	"time"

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

func snapshotVerify() *cobra.Command {
	var open bool
	c := &cobra.Command{
		Use: "verify FILE", Short: "Tell whether an archive is whole, and what it holds",
		Long: `Tell whether an archive is whole, and what it holds. Any cluster can do that, and it changes nothing.

Only its key shares show that an archive is as its cluster has made it. With --open it asks for them; in scripts they are lines of
standard input.`,
		Example: `  conclave operator snapshot verify monday.archive
  cat share-1 share-2 share-3 | conclave operator snapshot verify monday.archive --open`,
		Args: positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			out, err := sendArchive(c, args[0], &conclavev1.RestoreSnapshotRequest{Verify: true})
			if err == nil && open {
				out, err = openArchive(c, args[0], out.GetThreshold(), &conclavev1.RestoreSnapshotRequest{Verify: true})
			}
			if err != nil {
				return err
			}
			return show(c, archiveAnswer(out), archiveFacts(out))
		},
	}
	c.Flags().BoolVar(&open, "open", false, "open it with its key shares")
	return c
}

func snapshotRestore() *cobra.Command {
	var logs []string
	var credentials bool
	c := withYes(&cobra.Command{
		Use: "restore FILE", Short: "Bring back what an archive has",
		Long: `Bring back what an archive has, into a new cluster or into the one that it is of.

Into a new cluster come secrets, policies, identities and auth methods. It asks for key shares of the old cluster, as they were when the archive
was made; in scripts they are lines of standard input. Tokens, secret ids and leases have ended. Only operators are served until one of them
confirms the rights with ` + "`conclave operator confirm`" + `. With --audit, whoever was shut out after the archive was made stays out. A restore that was
broken off goes on when it is run again.

Databases and other systems take the passwords of the newest archive alone. After the restore of an older one, --credentials brings these from
the newest, and nothing else.

Into its own cluster come secrets and mounts that are gone or different. It takes no shares. What was made since stays, and so do tokens, policies,
identities and auth methods.`,
		Example: `  conclave operator snapshot restore monday.archive
  conclave operator snapshot restore monday.archive --audit /mnt/n1/audit --audit /mnt/n2/audit
  cat share-1 share-2 share-3 | conclave operator snapshot restore monday.archive
  conclave operator snapshot restore friday.archive --credentials`,
		Args: positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			known, err := sendArchive(c, args[0], &conclavev1.RestoreSnapshotRequest{Verify: true})
			if err != nil {
				return err
			}
			if known.GetOwn() {
				if len(logs) > 0 {
					return usage("the archive is of this cluster, whose rights stay as they are now: leave --audit out")
				}
				return restoreOwn(c, args[0], known)
			}
			request := &conclavev1.RestoreSnapshotRequest{Credentials: credentials}
			if request.Changes, err = readChanges(c, logs, known.GetMade().AsTime()); err != nil {
				return err
			}
			out, err := openArchive(c, args[0], known.GetThreshold(), request)
			if err != nil {
				return err
			}
			if credentials {
				return show(c, archiveAnswer(out), linef("%d records with passwords of other systems are those of the archive now.", out.GetRecords()))
			}
			all := sections{linef("%d records are back, in %d mounts and %d namespaces besides the root one.", out.GetRecords(), out.GetMounts(), out.GetNamespaces()), leftBehind(out)}
			for _, note := range out.GetNotes() {
				all = append(all, linef("Look at this: %s", note))
			}
			return show(c, archiveAnswer(out), append(all, line("Only operators are served until one of them confirms the rights that came back: `conclave operator confirm`.")))
		},
	})
	c.Flags().StringArrayVar(&logs, "audit", nil, "`folder` or file with an audit log of the old cluster, which tells who was shut out since; one for each node")
	c.Flags().BoolVar(&credentials, "credentials", false, "bring back only the passwords that were set at other systems")
	return c
}

// restoreOwn brings an archive back into its own cluster, once it is known what that changes.
func restoreOwn(c *cobra.Command, path string, plan *conclavev1.RestoreSnapshotResponse) error {
	if plan.GetRecords() == 0 && plan.GetMounts() == 0 {
		return show(c, archiveAnswer(plan), sections{leftBehind(plan), line(ownPlan(plan))})
	}
	if err := confirm(c, "%s", ownPlan(plan)); err != nil {
		return err
	}
	out, err := sendArchive(c, path, new(conclavev1.RestoreSnapshotRequest))
	if err != nil {
		return err
	}
	return show(c, archiveAnswer(out), sections{linef("%d mounts and %d secrets are back, and %d are as they were.", out.GetMounts(), out.GetMissing(), out.GetDifferent()), leftBehind(out)})
}

func ownPlan(r *conclavev1.RestoreSnapshotResponse) string {
	if r.GetRecords() == 0 && r.GetMounts() == 0 {
		return "Nothing is missing or different."
	}
	return fmt.Sprintf(`The archive of %s is of this cluster. From it come back %d mounts and %d secrets that are gone.
%d secrets that have changed become as they were then, without their newer versions. What was made since stays.`,
		when(r.GetMade().AsTime()), r.GetMounts(), r.GetMissing(), r.GetDifferent())
}

// openArchive asks for the key shares of an archive and sends it with them.
func openArchive(c *cobra.Command, path string, threshold uint32, request *conclavev1.RestoreSnapshotRequest) (*conclavev1.RestoreSnapshotResponse, error) {
	input := newShareInput(c, "archive")
	input.few = fewAtOnce
	for input.needed = threshold; input.given < threshold; input.given++ {
		share, err := input.read(c)
		if err != nil {
			return nil, err
		}
		if share == nil {
			return nil, fmt.Errorf("the archive needs %d key shares, and %d were given", threshold, input.given)
		}
		defer share.Wipe()
		request.Shares = append(request.Shares, share.Expose())
	}
	return sendArchive(c, path, request)
}

// sendArchive sends an archive to the leader, which does with it what the request says.
func sendArchive(c *cobra.Command, path string, request *conclavev1.RestoreSnapshotRequest) (*conclavev1.RestoreSnapshotResponse, error) {
	f, err := os.Open(path) //nolint:gosec // the user's own file
	if err != nil {
		return nil, err
	}
	defer f.Close()
	leader, err := connectLeader(c)
	if err != nil {
		return nil, err
	}
	busy.start("sending the archive")
	out, err := leader.Sys().RestoreSnapshot(c.Context())
	if err != nil {
		return nil, err
	}
	buffer := make([]byte, 256<<10)
	for {
		n, err := f.Read(buffer)
		if n > 0 {
			request.Data = buffer[:n]
			if out.Send(request) != nil {
				break // the answer says why
			}
			request = new(conclavev1.RestoreSnapshotRequest)
		}
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return out.CloseAndRecv()
}

// connectLeader returns a client of the node that leads now.
func connectLeader(c *cobra.Command) (*client.Client, error) {
	cluster, err := connect(c)
	if err != nil {
		return nil, err
	}
	members, err := listMembers(c, cluster)
	if err != nil {
		return nil, err
	}
	config, err := configuration(c)
	if err != nil {
		return nil, err
	}
	config.Namespace = "" // the cluster as a whole is operated from the root
	for _, m := range members {
		if m.Role == "leader" {
			config.Addresses = []string{m.APIAddress}
		}
	}
	return client.New(config)
}

// archiveAnswer has its time as text in JSON, like all others.
func archiveAnswer(r *conclavev1.RestoreSnapshotResponse) any {
	return struct {
		*conclavev1.RestoreSnapshotResponse
		Made time.Time `json:"made"`
	}{r, r.GetMade().AsTime()}
}

func archiveFacts(r *conclavev1.RestoreSnapshotResponse) sections {
	f := facts{
		{"Cluster", r.GetClusterId()},
		{"Made", when(r.GetMade().AsTime())},
		{"Opens with", fmt.Sprintf("%d of %d shares", r.GetThreshold(), r.GetShares())},
	}
	if r.GetOwn() {
		return sections{append(f, [2]string{"State", "whole, and made by this cluster"}), line(ownPlan(r)), leftBehind(r)}
	}
	if !r.GetOpened() {
		return sections{append(f, [2]string{"State", "whole; with its key shares it can also be shown to be genuine"})}
	}
	return sections{append(f, [2]string{"State", "whole and genuine"}, [2]string{"Mounts", fmt.Sprint(r.GetMounts())},
		[2]string{"Namespaces", fmt.Sprint(r.GetNamespaces())}, [2]string{"Records", fmt.Sprint(r.GetRecords())}), leftBehind(r)}
}

func leftBehind(r *conclavev1.RestoreSnapshotResponse) sections {
	var all sections
	for _, left := range r.GetLeft() {
		all = append(all, linef("Left behind: %s", left))
	}
	return all
}
