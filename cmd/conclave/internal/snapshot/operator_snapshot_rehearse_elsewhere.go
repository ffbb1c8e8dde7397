//go:build !linux

package snapshot

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func snapshotRehearse() *cobra.Command {
	return cli.LinuxOnly("rehearse", "Test a snapshot by restoring it to a temporary cluster")
}
