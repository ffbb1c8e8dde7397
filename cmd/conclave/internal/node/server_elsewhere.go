//go:build !linux

package node

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// ServerCommand returns a "conclave server" that fails on this platform.
func ServerCommand() *cobra.Command { return cli.LinuxOnly("server", "Start a Conclave server") }

// DevCommand returns a "conclave dev" that fails on this platform.
func DevCommand() *cobra.Command { return cli.LinuxOnly("dev", "Start a local development cluster") }

// DiagnoseCommand returns a "conclave operator diagnose" that fails on this platform.
func DiagnoseCommand() *cobra.Command {
	return cli.LinuxOnly("diagnose", "Check the local node and list all problems")
}

// SetupCommand returns a "conclave operator setup" that fails on this platform.
func SetupCommand() *cobra.Command {
	return cli.LinuxOnly("setup", "Set up this machine as a production node")
}

// ExportCommand returns a "conclave operator snapshot export" that fails on this platform.
func ExportCommand() *cobra.Command {
	return cli.LinuxOnly("export", "Convert a snapshot to JSON, encrypted with age")
}
