package kv

import (
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/snapshot"
)

func kvRestore() *cobra.Command {
	var from string
	request := new(conclavev1.RestoreSnapshotRequest)
	c := &cobra.Command{
		Use: "restore PATH", Short: "Restore a secret from a snapshot",
		Long: `Restore a secret from a snapshot. You need permission to restore snapshots and
to write the secret.

A missing secret is restored with all its versions. An existing secret gets the
snapshot's latest value as a new version, even if that value has since been
destroyed. The command changes nothing if the secret keeps no history (kv-v1, or
max_versions 1), or if the snapshot's value is compromised or revoked.

A snapshot of another cluster requires that cluster's key shares. In scripts,
pass them on standard input, one per line.`,
		Example:           "  conclave kv restore --from monday.archive secret/app/db",
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			mount, path := cli.SplitPath(c, args[0])
			if from == "" || path == "" {
				return cli.Usagef("specify a snapshot with --from, and a secret such as secret/app/db")
			}
			config, err := cli.Config(c)
			if err != nil {
				return err
			}
			request.Secret, request.Namespace = mount+"/"+path, config.Namespace
			out, err := snapshot.RestoreSecret(c, from, request)
			if err != nil {
				return err
			}
			text := "%s already matches the snapshot of %s."
			switch {
			case out.GetMissing() > 0:
				text = "Restored %s from the snapshot of %s."
			case out.GetDifferent() > 0:
				text = "Restored the value of %s from the snapshot of %s."
			}
			for _, s := range out.GetSecrets() {
				if s.GetReason() != "" {
					cli.Warn(c, s.GetPath()+": "+s.GetReason())
				}
			}
			return cli.Show(c, snapshot.ResponseView(out), cli.Linef(text, cli.Printable(args[0]), cli.FormatTime(out.GetMade().AsTime())))
		},
	}
	c.Flags().StringVar(&from, "from", "", "snapshot `file` to restore from")
	snapshot.AllowRetiredKeys(c, request)
	return c
}
