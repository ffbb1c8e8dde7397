package engine

import "strconv"

// Timeline names a stretch of the mount's history in which no acknowledged write was lost. It
// changes with a restore into a new cluster, the restore of a deleted mount, a forced promotion and
// a quorum recovery, but not with a planned failover. An engine stores it with a record, and later
// compares it to learn that newer writes may be missing.
func (c *Call) Timeline() string { return c.Options.Timeline(c.Tx) }

// Timeline is Call.Timeline for core, which has no call.
func (o *Options) Timeline(tx Tx) string {
	epoch := tx.Revision().Epoch
	if known, ok := tx.(interface{ UnbrokenSince() uint64 }); ok {
		epoch = known.UnbrokenSince()
	}
	return strconv.FormatUint(epoch, 10) + "." + strconv.FormatInt(o.Restored, 10)
}

// FactRestriction is the audit fact of Call.Restrict.
const FactRestriction = "restriction"

// Restrict says that the request takes something away, such as the use of a key. After a restore
// from an older snapshot, core finds the text in the audit log and passes it to Engine.Reapply. The
// limits of Call.Audit do not apply, so the route must bound the text.
func (c *Call) Restrict(what string) { c.Facts = append(c.Facts, Fact{FactRestriction, what}) }
