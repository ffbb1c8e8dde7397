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
		Long: `Restore a secret from a snapshot. You need the permissions to restore snapshots and to write the secret.

A missing secret is restored with all its versions. An existing one gets the newest value of the snapshot as a new version, even if that
value was destroyed since. Where no history is kept (kv-v1, or max_versions 1), the current value is replaced and lost.

A snapshot of another cluster needs key shares of that cluster; in scripts they are lines of standard input.`,
		Example:           "  conclave kv restore --from monday.archive secret/app/db",
		Args:              positional("PATH"),
		ValidArgsFunction: completePath,
		RunE: func(c *cobra.Command, args []string) error {
			mount, path := splitPath(c, args[0])
			if from == "" || path == "" {
				return usage("name a snapshot with --from, and a secret such as secret/app/db")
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
			text := "%s already has its value of %s."
			switch {
			case out.GetMissing() > 0:
				text = "Restored %s from the snapshot of %s."
			case out.GetReplaced() > 0:
				text = "Replaced the value of %s with that of %s. The secret keeps no history, so the previous value is lost."
			case out.GetDifferent() > 0:
				text = "%s has its value of %s again."
			}
			for _, s := range out.GetSecrets() {
				if s.GetReason() != "" {
					warn(c, s.GetPath()+": "+s.GetReason())
				}
			}
			return show(c, snapshotAnswer(out), linef(text, printable(args[0]), when(out.GetMade().AsTime())))
		},
	}
	c.Flags().StringVar(&from, "from", "", "the snapshot `file`")
	allowRetiredKeys(c, request)
	return c
}
