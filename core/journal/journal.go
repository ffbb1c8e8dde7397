// Package journal keeps the changes that evidence packs list and that leave nothing else in the
// state. An entry is committed with its change, so it outlives a node and its audit log.
package journal

import (
	"fmt"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// Prefix has the entries of a namespace, by kind and time.
const Prefix = "core/evidence/journal/"

// AuditLogsPrefix has the register of audit logs. It shares the declaration of the journal, because
// the CLI of 0.3.0 fails to rehearse a snapshot with an unknown kind of record.
const AuditLogsPrefix = Prefix + "audit-logs/"

// Retention is how long entries and daily results are kept, and so the longest period of a pack.
const Retention = 3 * 366 * 24 * time.Hour

// maxEntries bounds the entries of one kind in a namespace. A new one then replaces the oldest.
const maxEntries = 10_000

// The kinds of entries.
const (
	LoosenedPolicy     = "loosened-policy"
	RemovedSource      = "removed-source"
	ChangedSink        = "changed-sink"
	DeletedNamespace   = "deleted-namespace"
	Rehearsal          = "rehearsal"
	Approval           = "approval"
	ChangedRequirement = "changed-requirement"
	WeakenedMFA        = "weakened-mfa"
	DismissedMark      = "dismissed-mark"
	Membership         = "membership"
	// Access and Control are those of routes.tsv. See OfTeam.
	Access  = "access"
	Control = "control"
)

// OfTeam returns a kind of its own for each team, so that none can evict the entries of another.
func OfTeam(kind, team string) string { return kind + "." + team }

// KindsOfTeams returns the results of OfTeam that have entries, including those of deleted teams.
func KindsOfTeams(v *state.View, kind string) (all []string) {
	for after, found := "", true; found; {
		found = false
		for path := range v.Scan(Prefix+kind+".", after) {
			next, _, _ := strings.Cut(path[len(Prefix):], "/")
			all, after, found = append(all, next), Prefix+next+"/~", true // "~" follows all digits
			break
		}
	}
	return all
}

// Entry is one change.
type Entry = peerv1.EvidenceEntry

// Add buffers an entry in the namespace of a transaction.
func Add(tx *state.Tx, now time.Time, kind string, e *Entry) error {
	e.Time, e.Detail = now.Unix(), redact.Text(e.Detail)
	if oldest := oldestIfFull(tx.View, kind); oldest != "" {
		tx.Delete(oldest)
	}
	path := fmt.Sprintf("%s-%016x-%s", pathAt(kind, now), tx.View.Position(), state.NewID())
	return state.Write(tx, path, e, now.Add(Retention).Unix())
}

func pathAt(kind string, t time.Time) string {
	return fmt.Sprintf("%s%s/%012d", Prefix, kind, max(t.Unix(), 0))
}

func oldestIfFull(v *state.View, kind string) string {
	if v.Count(Prefix+kind+"/") >= maxEntries {
		for path := range v.Scan(Prefix+kind+"/", "") {
			return path
		}
	}
	return ""
}

// Complete reports whether no entry since a time was dropped for a newer one.
func Complete(v *state.View, kind string, since time.Time) bool {
	return oldestIfFull(v, kind) < pathAt(kind, since)
}

// Since returns the entries of a kind in a namespace, the oldest first.
func Since(v *state.View, kind string, since time.Time) (all []*Entry, err error) {
	for path := range v.Scan(Prefix+kind+"/", pathAt(kind, since)) {
		e, err := state.Read(v.Begin(false), path, new(Entry))
		if err != nil {
			return nil, err
		}
		all = append(all, e)
	}
	return all, nil
}
