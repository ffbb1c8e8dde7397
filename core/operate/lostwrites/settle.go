package lostwrites

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A confirmation ends the hold, but the logs of a lost node may be found later. The status
// therefore shows the loss until it is settled: replayed completely, or accepted.

// confirmedPath has the conclavev1.LostWrites of the last confirmation. Unlike hold.LastLoss, it is
// replicated, so a planned failover does not hide the loss.
const confirmedPath = prefix + "confirmed"

// latest returns the loss that a replay is about, or nil, and whether it is at confirmedPath.
func latest(root *state.View) (l *conclavev1.LostWrites, isConfirmed bool) {
	own := hold.LastLoss(root.State())
	confirmed, err := state.Read(root.Begin(false), confirmedPath, new(conclavev1.LostWrites))
	if err != nil || confirmed.Until == nil {
		return own, false
	}
	if own != nil && (hold.Of(root) != nil || own.Until.AsTime().After(confirmed.Until.AsTime())) {
		return own, false
	}
	return confirmed, true
}

// Latest returns the latest loss that the cluster knows of, also after a planned failover, or nil.
func Latest(root *state.View) *conclavev1.LostWrites {
	l, _ := latest(root)
	return l
}

// Confirm records the loss in the transaction that ends its hold. A follower's loss is repaired by
// its next copy.
func Confirm(tx *state.Tx) error {
	s := tx.View.State()
	switch l := hold.LastLoss(s); {
	case l == nil, hold.Of(tx.View) == nil:
		return nil
	case state.InColdWait(s):
		return errColdWait
	case tx.View.Passive() != nil:
		return nil
	default:
		return state.Write(tx, confirmedPath, l, 0)
	}
}

var errColdWait = fault.New(fault.Precondition, "%s", state.ColdWaitMessage)

// Unsettled describes a confirmed loss that still needs a replay. It is empty if there is none, and
// in a cluster that cannot replay because it is passive.
func Unsettled(root *state.View) string {
	l, isConfirmed := latest(root)
	if !isConfirmed || root.Passive() != nil || isSettled(root, l) {
		return ""
	}
	return "a " + l.Cause + " has lost the writes " + hold.Period(l) + ", and access that they revoked can be valid again"
}

func isSettled(root *state.View, l *conclavev1.LostWrites) bool {
	if root.RevisionOf(directoryOf(l)+acceptedName) != 0 {
		return true
	}
	logs, err := loadLogs(root.Begin(false), l)
	if err != nil || len(logs) == 0 || root.Count(directoryOf(l)+failedPrefix) > 0 {
		return false
	}
	return !slices.ContainsFunc(nodesOf(l, logs), func(node string) bool { return logs[node].GetEnds() == nil || logs[node].Gap != "" })
}

func accept(_ context.Context, call *engine.Call, in *conclavev1.AcceptLostWritesRequest) (*conclavev1.Nothing, error) {
	if strings.TrimSpace(in.Reason) == "" {
		return nil, fault.New(fault.Invalid, "a reason is required")
	}
	if err := engine.CheckLine("the reason", in.Reason, 512); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	l, _ := latest(tx.View)
	if l == nil {
		return nil, errNoLoss
	}
	tx.Put(directoryOf(l)+acceptedName, &engine.Record{Value: []byte(in.Reason)})
	return new(conclavev1.Nothing), nil
}
