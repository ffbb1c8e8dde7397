package snapshot

import (
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func snapshotVerify() *cobra.Command {
	var open bool
	c := &cobra.Command{
		Use: "verify FILE", Short: "Verify a snapshot and show its contents",
		Long: `Verify a snapshot and show its contents. Nothing is changed.

The snapshot's original cluster also authenticates it and previews a restore. If
no cluster is configured or reachable, the command checks the file's integrity
locally.

With --open, the command prompts for the snapshot's key shares, which
authenticate it anywhere. In scripts, pass them on standard input, one per line.`,
		Example: `  conclave operator snapshot verify monday.archive
  cat share-1 share-2 share-3 | conclave operator snapshot verify monday.archive --open`,
		Args: cli.Positional("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			out, err := send(c, args[0], &conclavev1.RestoreSnapshotRequest{Verify: true})
			if hasNoCluster(c, err) {
				return verifyLocally(c, args[0], open, err)
			}
			if err == nil && open {
				out, err = sendWithShares(c, args[0], out.GetThreshold(), &conclavev1.RestoreSnapshotRequest{Verify: true})
			}
			if err != nil {
				return err
			}
			return cli.Show(c, ResponseView(out), verified(out))
		},
	}
	c.Flags().BoolVar(&open, "open", false, "decrypt and authenticate the snapshot with its key shares")
	return c
}

// hasNoCluster reports whether a request failed because no cluster is known, or none serves.
func hasNoCluster(c *cobra.Command, failure error) bool {
	if _, err := cli.Config(c); err != nil {
		return errors.Is(err, client.ErrInvalid) && cli.ContextName(c) == ""
	}
	return errors.Is(failure, client.ErrUnavailable) || errors.Is(failure, client.ErrSealed)
}

// scanFile verifies the integrity of a snapshot.
func scanFile(path string) (*snapfile.Summary, error) {
	f, err := os.Open(path) //nolint:gosec // the user's own file
	if err != nil {
		return nil, err
	}
	defer f.Close()
	cli.Spinner.Start("reading the snapshot")
	file, err := snapfile.Scan(f, nil)
	if err != nil {
		return nil, errors.New(fault.From(err).Msg)
	}
	return file, nil
}

// verifyLocally verifies what needs no cluster. Cause says why there is none.
func verifyLocally(c *cobra.Command, path string, open bool, cause error) error {
	file, err := scanFile(path)
	if err != nil {
		return err
	}
	out, state := file.Response(), "intact, but not authenticated; add --open to do that with its key shares"
	if open {
		shares, err := askShares(c, out.Threshold)
		defer wipeShares(shares)
		if err != nil {
			return err
		}
		ring, err := file.Unlock(shares)
		if err != nil {
			return errors.New(fault.From(err).Msg)
		}
		ring.Wipe()
		out.Opened, state = true, "intact and authentic"
	}
	out.Notes = []string{"no cluster has checked the snapshot: " + cause.Error()}
	return cli.Show(c, ResponseView(out), cli.Sections{snapshotFacts(out, state), snapshotNotes(out)})
}

// askShares reads the key shares of a snapshot. The caller wipes them, also after an error.
func askShares(c *cobra.Command, threshold uint32) (shares [][]byte, err error) {
	input := keyshare.NewInput(c, "snapshot")
	return input.ReadAll(c, threshold)
}

func wipeShares(shares [][]byte) {
	for _, share := range shares {
		secret.Wipe(share)
	}
}

func snapshotFacts(r *conclavev1.RestoreSnapshotResponse, state string) cli.Facts {
	opens := fmt.Sprintf("%d of %d shares", r.GetThreshold(), r.GetShares())
	if r.GetGeneration() != 0 {
		opens += fmt.Sprintf(" of generation %d", r.GetGeneration())
	}
	return cli.Facts{{"Cluster", cli.Printable(r.GetClusterId())}, {"Created", cli.FormatTime(r.GetMade().AsTime())}, {"Key shares needed", opens}, {"State", state}}
}

func verified(r *conclavev1.RestoreSnapshotResponse) cli.Sections {
	switch {
	case r.GetOwn() && r.GetRetiredKeys():
		return cli.Sections{snapshotFacts(r, "intact, but authenticated by keys that this cluster has retired; restoring it needs --allow-retired-keys"), cli.Line(ownPlan(r)), leftOut(r)}
	case r.GetOwn():
		return cli.Sections{snapshotFacts(r, "intact, and saved by this cluster or its disaster recovery partner"), cli.Line(ownPlan(r)), leftOut(r)}
	case !r.GetOpened():
		return cli.Sections{snapshotFacts(r, "intact, but not authenticated; add --open to do that with its key shares")}
	}
	counts := cli.Facts{{"Mounts", fmt.Sprint(r.GetMounts())}, {"Namespaces", fmt.Sprint(r.GetNamespaces())}, {"Records", fmt.Sprint(r.GetRecords())}}
	return cli.Sections{append(snapshotFacts(r, "intact and authentic"), counts...), leftOut(r)}
}
