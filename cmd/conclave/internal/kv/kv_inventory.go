package kv

import (
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// inventoryEntry returns nil if the caller cannot see the secret in the inventory.
func inventoryEntry(c *cobra.Command, name string) *conclavev1.InventoryEntry {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil
	}
	mount, rest := cli.SplitPath(c, name)
	path := cli.TrimSlash(mount) + "/" + rest
	found, err := cluster.Inventory(c.Context(), &conclavev1.InventoryRequest{Path: path, Limit: 1})
	if err != nil || len(found.Credentials) == 0 || found.Credentials[0].Path != path {
		return nil
	}
	return found.Credentials[0]
}

// warnOfMark comes before a secret is removed permanently.
func warnOfMark(c *cobra.Command, name string) {
	if inventoryEntry(c, name).GetCompromised() != nil {
		cli.Warn(c, name+" is marked as compromised. Deleting it removes the mark but revokes nothing, so make sure that no system still accepts the value")
	}
}
