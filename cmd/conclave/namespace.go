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
	c := group("namespace", "Make, lock, seal and delete tenants",
		namespaceCreate(), namespaceList(), namespaceRead(), namespaceLock(), namespaceUnlock(), namespaceShares(), namespaceSeal(), namespaceUnseal(),
		namespaceDelete(), verifyReceipt())
	c.Long = `Make, lock, seal and delete tenants.

A namespace has mounts, policies, identities and keys of its own. What is in it cannot be reached from beside it. Commands work in it with
--namespace, and these work on the namespaces inside of that one.`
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
	return fmt.Sprintf("%d, of which any %d unseal it", n.Shares, n.Threshold)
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
		Use: "create NAME", Short: "Make a namespace, with keys of its own", Args: positional("NAME"),
		Example: `  conclave namespace create team --description "Payments"
  conclave mount enable secret --namespace team
  conclave namespace create team/api`,
		RunE: func(c *cobra.Command, args []string) error {
			name := trimSlash(args[0])
			return callNamespace(c, "write", namespacePath("namespaces", name), map[string]string{"description": description}, func(*namespaceView) sections {
				return sections{linef("Made. It is empty: begin with `conclave mount enable secret --namespace %s`.", printable(inside(c, name)))}
			})
		},
	}
	c.Flags().StringVar(&description, "description", "", "a text for people")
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
		Use: "read NAME", Short: "Describe a namespace", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "read", namespacePath("namespaces", trimSlash(args[0])), nil, func(n *namespaceView) sections {
				return sections{facts{{"Name", n.Name}, {"Id", n.ID}, {"Description", n.Description}, {"State", n.state()}, {"Shares", n.holders()}, {"Made", when(n.Created)}}}
			})
		},
	}
}

func namespaceLock() *cobra.Command {
	return &cobra.Command{
		Use: "lock NAME", Short: "Refuse everything in a namespace until it is unlocked", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-lock", trimSlash(args[0])), nil, func(*namespaceView) sections {
				return sections{line("Locked. Nobody in it or above it reads or writes what it holds; `conclave namespace unlock` opens it again.")}
			})
		},
	}
}

func namespaceUnlock() *cobra.Command {
	return &cobra.Command{
		Use: "unlock NAME", Short: "Let a locked namespace answer again", Args: positional("NAME"),
		RunE: func(c *cobra.Command, args []string) error {
			return callNamespace(c, "write", namespacePath("namespaces-unlock", trimSlash(args[0])), nil, func(*namespaceView) sections {
				return sections{line("Unlocked.")}
			})
		},
	}
}

func namespaceList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the namespaces", Args: positional(),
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
			all, text := []*namespaceView{}, newTable("NAME", "STATE", "MADE", "DESCRIPTION")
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
		Use: "delete NAME", Short: "Destroy the keys of a namespace, and with them all that it holds", Args: positional("NAME"),
		Long: `Destroy the keys of a namespace, and with them all that it holds: secrets, identities, and the namespaces in it.

Nobody is served in the namespace from then on. If its mounts have given something that has to be taken back, such as accounts in databases, that
comes first, and this command waits for it. The cluster goes on if it is interrupted, and the same command then waits again.

The cluster signs a receipt that says so. Keep it with --receipt, or it is printed; anybody can check it offline.`,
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
				if err := confirm(c, "The namespace %s will be gone for good, with all secrets, identities and namespaces in it.", printable(inside(c, name))); err != nil {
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
			text := append(sections{line("Gone. Its keys are destroyed.")}, ending.remains()...)
			if file == "" {
				text = append(text, line("The receipt, for `conclave namespace verify-receipt`:"), line(receipt))
			}
			return show(c, json.RawMessage(receipt), text)
		},
	}
	c.Flags().StringVar(&file, "receipt", "", "a new `file` for the receipt")
	c.Flags().BoolVar(&force, "force", false, "do not wait for the targets: list the accounts that remain there")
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
		Use: "verify-receipt FILE", Short: "Check the receipt of a deleted namespace, offline", Args: positional("FILE"),
		Long: `Check the receipt of a deleted namespace. No cluster is asked.

The signature must be that of the cluster's authority, which --ca names; as a rule it is the one of your context.`,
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
				{"Id", s.GetNamespaceId()},
				{"Cluster", s.GetCluster()},
				{"Destroyed", when(s.GetDestroyed().AsTime())},
				{"Covered", s.GetCovers()},
				{"Not covered", s.GetDoesNotCover()},
			}, line("The receipt is signed by the cluster's authority.")}
			if len(trusted) == 0 {
				text[1] = line("The receipt is whole, but nothing tells whose it is: name the cluster's authority with --ca.")
			}
			archives := []archiveView{}
			for _, a := range s.GetArchives() {
				archives = append(archives, archiveOf(a))
			}
			if len(archives) > 0 {
				text = append(text, line("These archives had the keys when the namespace was deleted:"), archiveTable(archives))
			}
			return show(c, map[string]any{
				"namespace": s.GetNamespace(), "id": s.GetNamespaceId(), "cluster": s.GetCluster(), "destroyed": s.GetDestroyed().AsTime(),
				"covers": s.GetCovers(), "does_not_cover": s.GetDoesNotCover(), "authority_known": len(trusted) > 0, "archives": archives,
			}, text)
		},
	}
	c.Flags().StringVar(&authority, "ca", "", "`file` with the cluster's CA")
	return c
}
