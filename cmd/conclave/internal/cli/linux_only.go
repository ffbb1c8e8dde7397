//go:build !linux

package cli

import (
	"errors"

	"github.com/spf13/cobra"
)

// LinuxOnly replaces a command that needs the server, which runs only on Linux.
func LinuxOnly(use, short string) *cobra.Command {
	return &cobra.Command{Use: use, Short: short + " (Linux only)", RunE: func(*cobra.Command, []string) error {
		return errors.New("the server runs only on Linux; this platform supports the client commands")
	}}
}
