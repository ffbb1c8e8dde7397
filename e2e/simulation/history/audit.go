package main

import (
	"path/filepath"
	"strings"

	"github.com/conclave-secrets/conclave/audit"
)

// checkAudit is G5: each log verifies, and each acknowledged request of the ledger has its two
// records. The nodes are stopped.
func (w *world) checkAudit() {
	type request struct{ verb, path string }
	requested, answered := map[string]bool{}, map[request]bool{}
	for _, c := range w.clusters {
		for _, disk := range c.disks() {
			dir := filepath.Join(disk.Dir, "audit")
			report, err := audit.Read(dir, func(r *audit.Record) error {
				switch {
				case !strings.HasPrefix(r.Path, "secret/data/ledger/"):
				case r.Kind == audit.Request:
					requested[r.ID] = true
				case r.Kind == audit.Response && r.Error == "" && requested[r.ID]:
					answered[request{r.Verb, strings.TrimPrefix(r.Path, "secret/data/")}] = true
				}
				return nil
			})
			w.check("G5", err == nil && report.Bad == nil, "the audit log %s does not verify: %+v, %v", dir, report.Bad, err)
		}
	}
	for _, e := range w.ledger.all() {
		w.check("G5", answered[request{"write", e.path}], "no audit log has both records of the write of %s, which was acknowledged at %s", e.path, stamp(e.acknowledged))
		if e.wasRead {
			w.check("G5", answered[request{"read", e.path}], "no audit log has both records of the read of %s, which began at %s", e.path, stamp(e.acknowledged))
		}
	}
}
