package namespace

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/snapshot"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// Command returns "conclave namespace".
func Command() *cobra.Command {
	c := cli.Group("namespace", "Manage namespaces",
		namespaceCreate(), namespaceList(), namespaceRead(), namespaceLock(), namespaceUnlock(), namespaceShares(), namespaceSeal(), namespaceUnseal(),
		namespaceDelete(), verifyReceipt())
	c.Long = `Manage namespaces.

Each namespace has its own mounts, policies, identities and encryption keys. An
identity cannot access sibling or parent namespaces.

Pass --namespace to run any command in a namespace. The commands below then
manage its child namespaces.`
	return c
}

type namespaceView struct {
	Name        string    `json:"name"`
	ID          string    `json:"id"`
	Description string    `json:"description,omitempty"`
	Locked      bool      `json:"locked"`
	Sealed      bool      `json:"sealed"`
	Shares      uint32    `json:"shares,omitempty"`
	Threshold   uint32    `json:"threshold,omitempty"`
	Created     time.Time `json:"created"`
	Ending      *endView  `json:"ending,omitempty"`
}

func (n *namespaceView) state() string {
	switch {
	case n.Ending != nil && !n.Sealed:
		return n.Ending.State
	case n.Sealed && n.Locked:
		return "sealed, locked"
	case n.Sealed:
		return "sealed"
	case n.Locked:
		return "locked"
	}
	return "open"
}

func (n *namespaceView) holders() string {
	if n.Shares == 0 {
		return "none"
	}
	return fmt.Sprintf("%d, threshold %d", n.Shares, n.Threshold)
}

// callNamespace makes a call that answers with a namespace.
func callNamespace(c *cobra.Command, verb, path string, input any, text func(*namespaceView) cli.Sections) error {
	n := new(namespaceView)
	if err := cli.Call(c, verb, path, input, n); err != nil {
		return err
	}
	return cli.Show(c, n, text(n))
}

func namespaceCreate() *cobra.Command {
	var description string
	c := &cobra.Command{
		Use: "create NAME", Short: "Create a namespace", Args: cli.Positional("NAME"),
		Example: `  conclave namespace create team --description "Payments"
  conclave mount enable secret --namespace team
  conclave namespace create team/api`,
		RunE: func(c *cobra.Command, args []string) error {
			name := cli.TrimSlash(args[0])
			return callNamespace(c, "write", namespacePath("namespaces", name), map[string]string{"description": description}, func(*namespaceView) cli.Sections {
				return cli.Sections{cli.Linef("Created the namespace %s. Next, run `conclave mount enable secret --namespace %[1]s`.", advice.Quote(cli.Printable(inside(c, name))))}
			})
		},
	}
	c.Flags().StringVar(&description, "description", "", "human-readable description")
	return c
}

// namespacePath is where kind, such as namespaces-lock, takes a namespace: beside it, so "team/api"
// is at team/sys/.
func namespacePath(kind, name string) string {
	parent, own := path.Split(name)
	return parent + "sys/" + kind + "/" + own
}

// inside is the whole path of a namespace in the one that a command works in.
func inside(c *cobra.Command, name string) string {
	if config, err := cli.Config(c); err == nil && config.Namespace != "" {
		return config.Namespace + "/" + name
	}
	return name
}

func namespaceRead() *cobra.Command {
	return &cobra.Command{
		Use: "show NAME", Short: "Show a namespace", Args: cli.Positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "read", namespacePath("namespaces", cli.TrimSlash(args[0])), nil, func(n *namespaceView) cli.Sections {
				return cli.Sections{cli.Facts{{"Name", n.Name}, {"ID", n.ID}, {"Description", n.Description}, {"State", n.state()}, {"Key shares", n.holders()}, {"Created", cli.FormatTime(n.Created)}}}
			})
		},
	}
}

func namespaceLock() *cobra.Command {
	return &cobra.Command{
		Use: "lock NAME", Short: "Lock a namespace to reject all requests", Args: cli.Positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-lock", cli.TrimSlash(args[0])), nil, func(*namespaceView) cli.Sections {
				return cli.Sections{cli.Linef("Locked the namespace %s. All requests to it are rejected until `conclave namespace unlock`.", cli.Printable(inside(c, cli.TrimSlash(args[0]))))}
			})
		},
	}
}

func namespaceUnlock() *cobra.Command {
	return &cobra.Command{
		Use: "unlock NAME", Short: "Unlock a namespace", Args: cli.Positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-unlock", cli.TrimSlash(args[0])), nil, func(*namespaceView) cli.Sections {
				return cli.Sections{cli.Linef("Unlocked the namespace %s.", cli.Printable(inside(c, cli.TrimSlash(args[0]))))}
			})
		},
	}
}

func namespaceList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List namespaces", Args: cli.Positional(),
		Example: "  conclave namespace list\n  conclave namespace list --namespace team",
		RunE: func(c *cobra.Command, _ []string) error {
			var found struct {
				Keys []string                  `json:"keys"`
				Info map[string]*namespaceView `json:"key_info"`
			}
			if err := cli.Call(c, "list", "sys/namespaces", nil, &found); err != nil {
				return err
			}
			all, text := []*namespaceView{}, cli.NewTable("NAME", "STATE", "CREATED", "DESCRIPTION")
			for _, key := range found.Keys {
				n := found.Info[key]
				all = append(all, n)
				text.Add(n.Name, n.state(), cli.FormatTime(n.Created), n.Description)
			}
			return cli.Show(c, all, text)
		},
	}
}

func namespaceDelete() *cobra.Command {
	var file string
	var force bool
	c := &cobra.Command{
		Use: "delete NAME", Short: "Delete a namespace and destroy its encryption keys", Args: cli.Positional("NAME"),
		Long: `Delete a namespace and destroy its encryption keys. This permanently deletes its
secrets, identities and child namespaces. The command fails if they include a
transit key whose deletion is not allowed, or that is in its waiting period. It
cannot check a locked or sealed namespace, which therefore needs --force.

The namespace stops serving requests immediately. Its leases, such as dynamic
database credentials, are revoked first, and the command waits for that. If you
interrupt the command, the deletion continues; run it again to keep waiting.

The cluster signs a deletion receipt that anyone can verify offline. The receipt
is printed, or saved with --receipt.`,
		Example: "  conclave namespace delete team --receipt team.receipt\n  conclave namespace verify-receipt team.receipt",
		RunE: func(c *cobra.Command, args []string) error {
			name := cli.TrimSlash(args[0])
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			parent, own := path.Split(name)
			path := namespacePath("namespaces", name)
			err = cli.ProtectedKeys(c).CheckNamespace(parent, own, force)
			if err != nil && !errors.Is(err, client.ErrNotFound) {
				return err
			}
			if err == nil || c.Flags().Changed(cli.IdempotencyFlag) { // of one that is gone there may be a receipt
				if err := cli.Confirm(c, "This permanently deletes the namespace %s with all its secrets, identities and child namespaces.", cli.Printable(inside(c, name))); err != nil {
					return err
				}
			}
			ending := new(endView)
			receipt, err := keepReceipt(file, func() ([]byte, error) {
				output, err := cluster.Call(cli.IdempotentContext(c), "delete", path, forced(force))
				if err != nil {
					return nil, err
				}
				return ending.await(c, output, func() ([]byte, error) {
					return cluster.Call(c.Context(), "delete", path, map[string]string{"id": ending.ID})
				})
			})
			if err != nil {
				return err
			}
			text := append(cli.Sections{cli.Linef("Deleted the namespace %s and destroyed its keys.", cli.Printable(inside(c, name)))}, ending.remains()...)
			if file == "" {
				text = append(text, cli.Line("Deletion receipt (verify it with `conclave namespace verify-receipt`):"), cli.Line(receipt))
			}
			return cli.Show(c, json.RawMessage(receipt), text)
		},
	}
	c.Flags().StringVar(&file, "receipt", "", "write the receipt to this new `file`")
	c.Flags().BoolVar(&force, "force", false, "delete even if locked or sealed, and do not wait for lease revocation; list the accounts left in external systems")
	return cli.WithIdempotencyKey(cli.WithYes(c))
}

// keepReceipt makes sure that there is a place for the receipt before anything is destroyed.
func keepReceipt(file string, destroy func() ([]byte, error)) ([]byte, error) {
	if file == "" {
		return destroy()
	}
	f, err := os.OpenFile(file, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
	if err != nil {
		return nil, err
	}
	receipt, err := destroy()
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(file))
	}
	_, err = f.Write(append(receipt, '\n'))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return nil, cli.UndeliveredError{Err: errors.Join(err, os.Remove(file))}
	}
	return receipt, nil
}

func verifyReceipt() *cobra.Command {
	var authority string
	c := &cobra.Command{
		Use: "verify-receipt FILE", Short: "Verify a namespace deletion receipt offline", Args: cli.Positional("FILE"),
		Long: `Verify a namespace deletion receipt offline.

The receipt must be signed by the cluster's CA. By default, the CA comes from
your context.`,
		Example: "  conclave namespace verify-receipt team.receipt --ca ca.crt",
		RunE: func(c *cobra.Command, args []string) error {
			receipt, err := cli.ReadAll(c, args[0])
			if err != nil {
				return err
			}
			trusted, err := cli.TrustedCA(c, authority)
			if err != nil {
				return err
			}
			s, err := client.VerifyReceipt(receipt, trusted)
			if err != nil {
				return err
			}
			text := cli.Sections{cli.Facts{
				{"Namespace", s.GetNamespace()},
				{"ID", s.GetNamespaceId()},
				{"Cluster", s.GetCluster()},
				{"Destroyed", cli.FormatTime(s.GetDestroyed().AsTime())},
				{"Covered", s.GetCovers()},
				{"Not covered", s.GetDoesNotCover()},
			}, cli.Line("The receipt is signed by the cluster's CA.")}
			if len(trusted) == 0 {
				text[1] = cli.Line("The receipt is intact, but its issuer is not verified. Pass the cluster's CA with --ca.")
			}
			archives := []snapshot.View{}
			for _, a := range s.GetArchives() {
				archives = append(archives, snapshot.ViewOf(a))
			}
			if len(archives) > 0 {
				text = append(text, cli.Line("These snapshots contained the keys when the namespace was deleted:"), snapshot.Table(archives))
			}
			return cli.Show(c, map[string]any{
				"namespace": s.GetNamespace(), "id": s.GetNamespaceId(), "cluster": s.GetCluster(), "destroyed": s.GetDestroyed().AsTime(),
				"covers": s.GetCovers(), "does_not_cover": s.GetDoesNotCover(), "authority_known": len(trusted) > 0, "archives": archives,
			}, text)
		},
	}
	c.Flags().StringVar(&authority, "ca", "", "CA certificate `file` of the cluster")
	return c
}
