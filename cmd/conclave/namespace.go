package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

func namespaceCommand() *cobra.Command {
	c := group("namespace", "Manage namespaces",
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
func callNamespace(c *cobra.Command, verb, path string, input any, text func(*namespaceView) sections) error {
	cluster, err := connect(c)
	if err != nil {
		return err
	}
	output, err := cluster.Call(c.Context(), verb, path, input)
	if err != nil {
		return err
	}
	n := new(namespaceView)
	if err := json.Unmarshal(output, n); err != nil {
		return err
	}
	return show(c, n, text(n))
}

func namespaceCreate() *cobra.Command {
	var description string
	c := &cobra.Command{
		Use: "create NAME", Short: "Create a namespace", Args: positional("NAME"),
		Example: `  conclave namespace create team --description "Payments"
  conclave mount enable secret --namespace team
  conclave namespace create team/api`,
		RunE: func(c *cobra.Command, args []string) error {
			name := trimSlash(args[0])
			return callNamespace(c, "write", namespacePath("namespaces", name), map[string]string{"description": description}, func(*namespaceView) sections {
				return sections{linef("Created the namespace %s. Next, run `conclave mount enable secret --namespace %[1]s`.", printable(inside(c, name)))}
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
	if config, err := configuration(c); err == nil && config.Namespace != "" {
		return config.Namespace + "/" + name
	}
	return name
}

func namespaceRead() *cobra.Command {
	return &cobra.Command{
		Use: "read NAME", Short: "Show a namespace", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "read", namespacePath("namespaces", trimSlash(args[0])), nil, func(n *namespaceView) sections {
				return sections{facts{{"Name", n.Name}, {"ID", n.ID}, {"Description", n.Description}, {"State", n.state()}, {"Key shares", n.holders()}, {"Created", when(n.Created)}}}
			})
		},
	}
}

func namespaceLock() *cobra.Command {
	return &cobra.Command{
		Use: "lock NAME", Short: "Lock a namespace to reject all requests", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-lock", trimSlash(args[0])), nil, func(*namespaceView) sections {
				return sections{linef("Locked the namespace %s. All requests to it are rejected until `conclave namespace unlock`.", printable(inside(c, trimSlash(args[0]))))}
			})
		},
	}
}

func namespaceUnlock() *cobra.Command {
	return &cobra.Command{
		Use: "unlock NAME", Short: "Unlock a namespace", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-unlock", trimSlash(args[0])), nil, func(*namespaceView) sections {
				return sections{linef("Unlocked the namespace %s.", printable(inside(c, trimSlash(args[0]))))}
			})
		},
	}
}

func namespaceList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List namespaces", Args: positional(),
		Example: "  conclave namespace list\n  conclave namespace list --namespace team",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "list", "sys/namespaces", nil)
			if err != nil {
				return err
			}
			var found struct {
				Keys []string                  `json:"keys"`
				Info map[string]*namespaceView `json:"key_info"`
			}
			if err := json.Unmarshal(output, &found); err != nil {
				return err
			}
			all, text := []*namespaceView{}, newTable("NAME", "STATE", "CREATED", "DESCRIPTION")
			for _, key := range found.Keys {
				n := found.Info[key]
				all = append(all, n)
				text.add(n.Name, n.state(), when(n.Created), n.Description)
			}
			return show(c, all, text)
		},
	}
}

func namespaceDelete() *cobra.Command {
	var file string
	var force bool
	c := &cobra.Command{
		Use: "delete NAME", Short: "Delete a namespace and destroy its encryption keys", Args: positional("NAME"),
		Long: `Delete a namespace and destroy its encryption keys. This permanently deletes its
secrets, identities and child namespaces.

The namespace stops serving requests immediately. Its leases, such as dynamic
database credentials, are revoked first, and the command waits for that. If you
interrupt the command, the deletion continues; run it again to keep waiting.

The cluster signs a deletion receipt that anyone can verify offline. The receipt
is printed, or saved with --receipt.`,
		Example: "  conclave namespace delete team --receipt team.receipt\n  conclave namespace verify-receipt team.receipt",
		RunE: func(c *cobra.Command, args []string) error {
			name := trimSlash(args[0])
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			path := namespacePath("namespaces", name)
			if !c.Flags().Changed(keyFlag) {
				_, err = cluster.Call(c.Context(), "read", path, nil)
				if err != nil && !errors.Is(err, client.ErrNotFound) {
					return err
				}
			}
			if err == nil { // of one that is gone there may be a receipt
				if err := confirm(c, "This permanently deletes the namespace %s with all its secrets, identities and child namespaces.", printable(inside(c, name))); err != nil {
					return err
				}
			}
			ending := new(endView)
			receipt, err := keepReceipt(file, func() ([]byte, error) {
				output, err := cluster.Call(once(c), "delete", path, forced(force))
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
			text := append(sections{linef("Deleted the namespace %s and destroyed its keys.", printable(inside(c, name)))}, ending.remains()...)
			if file == "" {
				text = append(text, line("Deletion receipt (verify it with `conclave namespace verify-receipt`):"), line(receipt))
			}
			return show(c, json.RawMessage(receipt), text)
		},
	}
	c.Flags().StringVar(&file, "receipt", "", "write the receipt to this new `file`")
	c.Flags().BoolVar(&force, "force", false, "do not wait for lease revocation; list the accounts left in external systems")
	return givenOnce(withYes(c))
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
		return nil, undelivered{errors.Join(err, os.Remove(file))}
	}
	return receipt, nil
}

func verifyReceipt() *cobra.Command {
	var authority string
	c := &cobra.Command{
		Use: "verify-receipt FILE", Short: "Verify a namespace deletion receipt offline", Args: positional("FILE"),
		Long: `Verify a namespace deletion receipt offline.

The receipt must be signed by the cluster's CA. By default, the CA comes from
your context.`,
		Example: "  conclave namespace verify-receipt team.receipt --ca ca.crt",
		RunE: func(c *cobra.Command, args []string) error {
			receipt, err := readAll(c, args[0])
			if err != nil {
				return err
			}
			trusted, err := trustedAuthority(c, authority)
			if err != nil {
				return err
			}
			s, err := client.VerifyReceipt(receipt, trusted)
			if err != nil {
				return err
			}
			text := sections{facts{
				{"Namespace", s.GetNamespace()},
				{"ID", s.GetNamespaceId()},
				{"Cluster", s.GetCluster()},
				{"Destroyed", when(s.GetDestroyed().AsTime())},
				{"Covered", s.GetCovers()},
				{"Not covered", s.GetDoesNotCover()},
			}, line("The receipt is signed by the cluster's CA.")}
			if len(trusted) == 0 {
				text[1] = line("The receipt is intact, but its issuer is not verified. Pass the cluster's CA with --ca.")
			}
			archives := []archiveView{}
			for _, a := range s.GetArchives() {
				archives = append(archives, archiveOf(a))
			}
			if len(archives) > 0 {
				text = append(text, line("These snapshots contained the keys when the namespace was deleted:"), archiveTable(archives))
			}
			return show(c, map[string]any{
				"namespace": s.GetNamespace(), "id": s.GetNamespaceId(), "cluster": s.GetCluster(), "destroyed": s.GetDestroyed().AsTime(),
				"covers": s.GetCovers(), "does_not_cover": s.GetDoesNotCover(), "authority_known": len(trusted) > 0, "archives": archives,
			}, text)
		},
	}
	c.Flags().StringVar(&authority, "ca", "", "CA certificate `file` of the cluster")
	return c
}
