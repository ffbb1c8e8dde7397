package transit

import (
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/snapshot"
)

func receiptCommand() *cobra.Command {
	return onKey(&cobra.Command{
		Use: "receipt KEY", Short: "Print the destruction receipt of a key", Args: cli.Positional("KEY"),
		Long: `Print the destruction receipt of a key.

If the key has several receipts, the command lists their IDs. Pass one in place
of the name.`,
		Example: "  conclave transit receipt orders > orders.receipt",
	}, func(t *target, _ []string) error {
		out, err := t.cluster.Call(t.Context(), "list", t.mount+"/receipts", nil)
		var all struct{ Keys []string }
		if err == nil {
			err = json.Unmarshal(out, &all)
		}
		if err != nil {
			return err
		}
		switch found := receiptsOf(t.name, all.Keys); len(found) {
		case 0:
			return fmt.Errorf("%s has no receipt; a deleted key gets one when its waiting period ends", t.shown())
		case 1:
			if out, err = t.cluster.Call(t.Context(), "read", t.mount+"/receipts/"+found[0], nil); err != nil {
				return err
			}
			return cli.Show(t.Command, out, cli.Line(out))
		default:
			return fmt.Errorf("%s has several receipts; specify one of %s", t.shown(), cli.Printable(strings.Join(found, ", ")))
		}
	})
}

// receiptsOf finds an ID itself, or else the IDs of a key's receipts: NAME.ID and NAME.ID.vVERSION.
func receiptsOf(name string, ids []string) (found []string) {
	for _, id := range ids {
		if id == name {
			return []string{id}
		}
		rest, ok := strings.CutPrefix(id, name+".")
		if key, _, _ := strings.Cut(rest, ".v"); ok && len(key) == 16 && !strings.Contains(key, ".") {
			found = append(found, id)
		}
	}
	return found
}

func verifyReceiptCommand() *cobra.Command {
	var authority string
	c := &cobra.Command{
		Use: "verify-receipt FILE", Short: "Verify a destruction receipt offline", Args: cli.Positional("FILE"),
		Long: `Verify a destruction receipt offline.

The receipt must be signed by the cluster's CA. By default, the CA comes from
your context.`,
		Example: "  conclave transit verify-receipt orders.receipt --ca ca.crt",
		RunE: func(c *cobra.Command, args []string) error {
			receipt, err := cli.ReadAll(c, args[0])
			if err != nil {
				return err
			}
			trusted, err := cli.TrustedCA(c, authority)
			if err != nil {
				return err
			}
			s, err := client.VerifyKeyReceipt(receipt, trusted)
			if err != nil {
				return err
			}
			k, versions := s.Key, "all"
			if !k.Whole {
				versions = fmt.Sprintf("1 to %d", k.ThroughVersion)
			}
			text := cli.Sections{cli.Facts{
				{"Key", k.Mount + "/" + k.Name},
				{"ID", k.Id},
				{"Versions", versions},
				{"Cluster", s.Cluster},
				{"Destroyed", cli.FormatTime(s.Destroyed.AsTime())},
				{"Covered", s.Covers},
				{"Not covered", s.DoesNotCover},
			}, cli.Line("The receipt is signed by the cluster's CA.")}
			if len(trusted) == 0 {
				text[1] = cli.Line("The receipt is intact, but its issuer is not verified. Pass the cluster's CA with --ca.")
			}
			if k.CopiesPossible {
				text = append(text, cli.Line("The key was exportable or came from outside, so other copies can exist."))
			}
			for _, follower := range s.Followers {
				text = append(text, cli.Linef("The follower cluster %s had the key until it replicated the destruction.", cli.Printable(follower)))
			}
			archives := []snapshot.View{}
			for _, a := range s.Archives {
				archives = append(archives, snapshot.ViewOf(a))
			}
			if len(archives) > 0 {
				text = append(text, cli.Line("These snapshots can still contain the key:"), snapshot.Table(archives))
			}
			return cli.Show(c, map[string]any{
				"namespace_id": k.NamespaceId, "mount": k.Mount, "name": k.Name, "id": k.Id, "through_version": k.ThroughVersion, "whole": k.Whole,
				"copies_possible": k.CopiesPossible, "cluster": s.Cluster, "destroyed": s.Destroyed.AsTime(), "covers": s.Covers, "does_not_cover": s.DoesNotCover,
				"authority_known": len(trusted) > 0, "archives": archives, "followers": append([]string{}, s.Followers...),
			}, text)
		},
	}
	c.Flags().StringVar(&authority, "ca", "", "`file` with the cluster's CA certificate")
	return c
}
