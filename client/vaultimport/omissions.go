package vaultimport

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// omissions notes what stays at the source. These lists need sudo there, which an import does not.
func (i *importer) omissions(ctx context.Context) error {
	if devices, err := i.allFields(ctx, "sys/audit"); len(devices) > 0 || err != nil {
		i.remark("sys/audit", "audit devices are not imported: send the cluster's audit log to the same destinations")
	}
	if i.Snapshot == nil {
		i.remark("auth/token", "live tokens are imported only with --snapshot and --tokens; other clients must log in again")
	}
	return ctx.Err()
}

// noteLeases is for a mount whose leases are not imported.
func (i *importer) noteLeases(ctx context.Context, mount string) {
	if leases, err := i.from.list(ctx, "sys/leases/lookup/"+mount); len(leases) > 0 || err != nil {
		i.remark(mount, "leases are not imported, so their accounts would never expire: after the clients have moved, run `vault lease revoke -prefix %s/`", mount)
	}
}

// omitStaticRoles is for a run without a snapshot. Deleting a role at the source would let --prune
// remove the copy that a snapshot has brought.
func (i *importer) omitStaticRoles(ctx context.Context, folder string) error {
	return i.all(ctx, folder, 1, func(_ context.Context, name string) error {
		if path := folder + "/" + name; owned(i.ledger.get(path)) {
			i.remark(path, "it came from a snapshot, and is compared only with --snapshot")
		} else {
			i.left(path, "the source rotates its password, and only one system can do that: delete the role at the source, then create it here")
		}
		return nil
	})
}

// owePassword lists a connection until it has a password. The advice takes the path.
func (i *importer) owePassword(ctx context.Context, path string, became outcome, advice string) (err error) {
	if i.Snapshot != nil {
		return nil
	}
	lacks := became == made
	if !lacks {
		lacks, err = i.lacksPassword(ctx, path)
	}
	if lacks {
		i.left(path, advice, path)
	}
	return err
}

// lacksPassword relies on the only warning that reading a connection has.
func (i *importer) lacksPassword(ctx context.Context, path string) (bool, error) {
	response, err := i.to.Generic().Call(client.WithWarnings(ctx, nil), &conclavev1.CallRequest{Verb: "read", Path: path})
	if refused(err) {
		return false, nil
	}
	return len(response.GetWarnings()) > 0, err
}
