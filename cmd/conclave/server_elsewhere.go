//go:build !linux

package main

import (
	"errors"

	"github.com/spf13/cobra"
)

func serverCommand() *cobra.Command { return linuxOnly("server", "Start a Conclave server") }

func devCommand() *cobra.Command { return linuxOnly("dev", "Start a local development cluster") }

func snapshotRehearse() *cobra.Command {
	return linuxOnly("rehearse", "Test a snapshot by restoring it to a temporary cluster")
}

func linuxOnly(use, short string) *cobra.Command {
	return &cobra.Command{Use: use, Short: short + " (Linux only)", RunE: func(*cobra.Command, []string) error {
		return errors.New("the server runs only on Linux; this platform supports the client commands")
	}}
}
