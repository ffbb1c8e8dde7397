package kv

import (
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client/vaultimport"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// snapshotFlags are the flags of "import vault" that concern a snapshot.
type snapshotFlags struct {
	file, sealConfig string
	tokens           bool
}

func (f *snapshotFlags) register(c *cobra.Command) {
	flags := c.Flags()
	flags.StringVar(&f.file, "snapshot", "", "also import keys and credentials from this Raft snapshot `file`; reads the unseal keys from prompts or standard input")
	flags.StringVar(&f.sealConfig, "seal-config", "", "decrypt the snapshot with the transit or awskms seal in this Vault configuration `file`")
	flags.BoolVar(&f.tokens, "tokens", false, "also import the snapshot's live tokens, except root tokens")
}

// open returns nil without --snapshot.
func (f *snapshotFlags) open(c *cobra.Command) (*vaultimport.Snapshot, error) {
	switch {
	case f.file == "" && (f.tokens || f.sealConfig != "" || c.Flags().Changed("snapshot")):
		return nil, cli.Usagef("specify the snapshot with --snapshot FILE")
	case f.file == "":
		return nil, nil
	case f.tokens && c.Flags().Changed("mount"):
		return nil, cli.Usagef("tokens need their policies and auth methods; omit --tokens or --mount")
	}
	file, err := os.Open(f.file)
	if err != nil {
		return nil, err
	}
	defer func() { _ = file.Close() }()
	o := vaultimport.SnapshotOptions{
		Tokens:    f.tokens,
		SealToken: func() ([]byte, error) { return cli.ReadSecret(c, "Seal token") },
		UnsealKey: func(n, needed int, rejected error) ([]byte, error) { return readUnsealKey(c, n, needed, rejected) },
	}
	if f.sealConfig != "" {
		if o.SealConfig, err = textfile.Read(f.sealConfig); err != nil {
			return nil, err
		}
		if len(o.SealConfig) == 0 {
			return nil, fmt.Errorf("%s is empty; specify Vault's server configuration", f.sealConfig)
		}
	}
	if err := forbidDumps(); err != nil {
		return nil, fmt.Errorf("cannot disable core dumps: %w", err)
	}
	return vaultimport.OpenSnapshot(c.Context(), file, o)
}

// readUnsealKey lets a person correct a typo, so that the others need not enter their keys again.
func readUnsealKey(c *cobra.Command, n, needed int, rejected error) ([]byte, error) {
	if cli.Interactive() {
		if rejected != nil {
			cli.Warn(c, rejected.Error())
		}
		return cli.ReadSecret(c, fmt.Sprintf("Vault unseal key %d of %d", n, needed))
	}
	if rejected != nil {
		return nil, rejected
	}
	return cli.InputLines(c).Next()
}
