package snapshot

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// mayChangeAccess selects the requests that the server classifies by their routes. Records before
// 0.4.0 lack the field access. No lease is restored, so their many revocations do not matter.
func mayChangeAccess(r *audit.Record) bool {
	first, _, _ := strings.Cut(r.Path, "/")
	switch i := slices.IndexFunc(r.Fields, func(f audit.Field) bool { return f.Name == "access" }); {
	case first == "auth" || first == "identity":
		return true
	case strings.HasPrefix(r.Path, "sys/leases/"):
		return false
	case i >= 0:
		return r.Fields[i].Value != "neutral"
	}
	return first == "sys"
}

// naming are the input fields that say whom a change is about.
var naming = []string{"id", "name", "canonical_id", "entity_id", "to_entity_id"}

// readChanges finds in audit logs what was changed among the rights since a time. A log may lack
// its end, as that of a node that was lost, or be damaged: what can be read counts.
func readChanges(c *cobra.Command, logs []string, since time.Time) ([]*conclavev1.SnapshotChange, error) {
	changes, order := map[string]*conclavev1.SnapshotChange{}, []string{}
	var newest time.Time
	var restrictions []*conclavev1.SnapshotChange
	for _, path := range logs {
		cli.Spinner.Start("Reading " + path)
		report, err := audit.Read(path, func(r *audit.Record) error {
			if r.Time.After(newest) {
				newest = r.Time
			}
			if r.Kind == audit.Response && r.Error != "" && r.Error != "unknown" {
				delete(changes, r.ID) // it has changed nothing
			}
			if change := changeOf(r); change != nil && !r.Time.Before(since) {
				changes[r.ID], order = change, append(order, r.ID)
			}
			if r.Kind == audit.Response && (r.Error == "" || r.Error == "unknown") && !r.Time.Before(since) {
				restrictions = append(restrictions, restrictionsOf(r)...)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
		if report.Bad != nil {
			fmt.Fprintf(c.ErrOrStderr(), "The audit log %s is damaged, and the rest of it was skipped: %s\n", path, report.Bad.Reason)
		}
	}
	if len(logs) > 0 && newest.Before(since) {
		return nil, fmt.Errorf("the audit logs end at %s, before the snapshot was saved; pass the logs of all nodes of the old cluster", cli.FormatTime(newest))
	}
	var all []*conclavev1.SnapshotChange
	seen := map[string]bool{}
	for _, id := range order {
		change := changes[id]
		if change == nil {
			continue
		}
		if key := fmt.Sprint(change.Namespace, "\n", change.Verb, "\n", change.Path, "\n", change.Named); !seen[key] {
			seen[key], all = true, append(all, change)
		}
	}
	return append(all, restrictions...), nil
}

// restrictionsOf returns what a request has taken away in a secrets engine, see
// engine.Call.Restrict. A restriction only tightens, so their order does not matter.
func restrictionsOf(r *audit.Record) (found []*conclavev1.SnapshotChange) {
	for _, f := range r.Fields {
		if f.Name == "restriction" && f.Value != "" {
			found = append(found, &conclavev1.SnapshotChange{Namespace: r.Namespace, Verb: r.Verb, Path: r.Path, Restriction: f.Value})
		}
	}
	return found
}

// changeOf is what a record tells of a change of rights, nil if it tells of none.
func changeOf(r *audit.Record) *conclavev1.SnapshotChange {
	if r.Kind != audit.Request || r.Decision != "allowed" || !slices.Contains([]string{"write", "patch", "delete"}, r.Verb) || !mayChangeAccess(r) {
		return nil
	}
	change := &conclavev1.SnapshotChange{Namespace: r.Namespace, Verb: r.Verb, Path: r.Path}
	for _, f := range r.Fields {
		if slices.Contains(naming, f.Name) && f.Value != "" && strings.HasPrefix(r.Path, "identity/") {
			change.Named = append(change.Named, f.Value)
		}
	}
	return change
}
