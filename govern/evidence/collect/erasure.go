package collect

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/order"
)

var erasureItem = definition{"erasure", "Erasure", (*item).erasure, []criterion{
	{
		text:  "No scheduled snapshot still has a destroyed transit key or the keys of a deleted namespace.",
		check: (*item).checkReceipts,
	},
}}

// drillNamespace matches the temporary namespaces of break-glass drills, which held only canaries.
var drillNamespace = lazyregexp.New(`^` + order.DrillPrefix + `[0-9a-f]{12}(-control)?$`)

// erasures checks receipts against the snapshots that still exist.
type erasures struct {
	*item
	receipts *evidencepack.Table
	// kept has the snapshots by name, including unfinished ones.
	kept map[string]*conclavev1.BackupArchive
	pair *conclavev1.ReplicationStatus
}

func (it *item) erasure() {
	it.notCovered("Snapshots that were saved manually or by a follower cluster, copies of disks, and keys that were exported.",
		"Receipts that were deleted, also with their mount, and namespaces that an earlier version deleted.")
}

func (it *item) checkReceipts() int {
	e := &erasures{item: it, kept: map[string]*conclavev1.BackupArchive{}, pair: read[*conclavev1.ReplicationStatus](it, "", "sys/dr/status", nil)}
	e.receipts = it.table("receipts", "Signed destruction receipts", "namespace", "object", "destroyed", "snapshots_left", "exportable_or_imported", "receipt")
	e.receipts.Unprinted = 1
	if !it.permitted("", policy.Read|policy.Sudo, "sys/snapshots/archives") || it.failed("", "the snapshots", it.view("", e.findSnapshots)) {
		return 0
	}
	for _, namespace := range it.namespaces() {
		for at, m := range it.mounts(namespace) {
			if m.Engine.Type != "transit" {
				continue
			}
			for _, receipt := range readEach[*conclavev1.DestructionReceipt](it, namespace, at+"/receipts") {
				e.check(namespace, receipt)
			}
		}
		if it.permitted(namespace, policy.List, "sys/namespaces") {
			for _, entry := range it.journal(namespace, journal.DeletedNamespace, time.Time{}) {
				if namespace != "" || !drillNamespace.MatchString(entry.Object) {
					e.check(namespace, entry.Receipt)
				}
			}
		}
	}
	if e.receipts.Len()+len(it.Gaps) == 0 {
		it.gap("", "No key has been destroyed.")
	}
	return e.receipts.Len()
}

func (e *erasures) findSnapshots(root *state.View) error {
	all, err := e.Backups.Holding(root.Begin(false), 0)
	for _, a := range all {
		e.kept[a.Name] = a
	}
	return err
}

func (e *erasures) check(namespace string, receipt *conclavev1.DestructionReceipt) {
	s := new(conclavev1.DestructionReceipt_Statement)
	text, err := engine.Encode(receipt)
	if e.failed(namespace, "a receipt", cmp.Or(err, proto.Unmarshal(receipt.Statement, s))) {
		return
	}
	object := "namespace " + s.Namespace
	if k := s.Key; k != nil {
		if object = k.Mount + "/keys/" + k.Name; !k.Whole {
			object += fmt.Sprintf(" through version %d", k.ThroughVersion)
		}
	}
	var left []string
	for _, a := range s.Archives {
		if e.kept[a.Name] != nil {
			left = append(left, a.Name)
		}
	}
	e.receipts.Add(namespace, object, stamp(s.Destroyed), strconv.Itoa(len(left)), yesNo(s.Key.GetCopiesPossible()), string(text))
	switch {
	case len(left) > 0:
		problem := fmt.Sprintf("It was destroyed on %s, but is still in %s, most recently %s. Wait until that expires, or keep fewer snapshots and prune.",
			date(timeOf(s.Destroyed)), count(len(left), "snapshot"), left[len(left)-1])
		e.Violations = append(e.Violations, evidencepack.Violation{Namespace: namespace, Object: object, Problem: problem, Fix: "conclave write sys/snapshots/prune"})
	case len(s.Archives) > 0 && s.Cluster != e.Checkpoint.Cluster:
		e.gap(namespace, "The earlier cluster %s destroyed %s, and its snapshots are unknown.", s.Cluster, object)
	case e.pair.GetPartner() != "" && timeOf(e.pair.CurrentAsOf).Before(timeOf(s.Destroyed)):
		e.gap(namespace, "The follower cluster has not confirmed the destruction of %s.", object)
	}
}
