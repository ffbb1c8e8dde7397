package main

import (
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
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
destroyed. Where no history is kept (kv-v1, or max_versions 1), the current
value is overwritten.

A snapshot of another cluster requires that cluster's key shares. In scripts,
pass them on standard input, one per line.`,
		Example:           "  conclave kv restore --from monday.archive secret/app/db",
		Args:              positional("PATH"),
		ValidArgsFunction: completePath,
		RunE: func(c *cobra.Command, args []string) error {
			mount, path := splitPath(c, args[0])
			if from == "" || path == "" {
				return usage("specify a snapshot with --from, and a secret such as secret/app/db")
			}
			config, err := configuration(c)
			if err != nil {
				return err
			}
			request.Secret, request.Namespace = mount+"/"+path, config.Namespace
			out, err := sendSnapshot(c, from, &conclavev1.RestoreSnapshotRequest{Verify: true, Secret: request.Secret, Namespace: request.Namespace})
			switch {
			case err != nil:
			case out.GetOwn():
				out, err = sendSnapshot(c, from, request)
			default:
				out, err = openSnapshot(c, from, out.GetThreshold(), request)
			}
			if err != nil {
				return err
			}
			text := "%s already matches the snapshot of %s."
			switch {
			case out.GetMissing() > 0:
				text = "Restored %s from the snapshot of %s."
			case out.GetReplaced() > 0:
				text = "Overwrote %s with its value from the snapshot of %s. The secret keeps no history, so the previous value is lost."
			case out.GetDifferent() > 0:
				text = "Restored the value of %s from the snapshot of %s."
			}
			for _, s := range out.GetSecrets() {
				if s.GetReason() != "" {
					warn(c, s.GetPath()+": "+s.GetReason())
				}
			}
			return show(c, snapshotAnswer(out), linef(text, printable(args[0]), when(out.GetMade().AsTime())))
		},
	}
	c.Flags().StringVar(&from, "from", "", "snapshot `file` to restore from")
	allowRetiredKeys(c, request)
	return c
}
