// Package withdrawal has what the server and the CLI share to repeat withdrawals of access after
// lost writes.
package withdrawal

import (
	"fmt"
	"net/url"
	"path"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Field is the audit field with one request per line.
const Field = "repeat_as"

// Event is the verb of a change that stands for an audit event.
const Event = "event"

// The audit events that show withdrawals.
const (
	OrderActivated = "sys/breakglass/activated"
	// OrderWithdrew has the requests that stand for the targets of an order.
	OrderWithdrew = "sys/breakglass/withdrew"
	OrderUndone   = "sys/breakglass/undone"
	GrantRemoved  = "sys/access/removed"
	Restricted    = "sys/lost-writes/restricted"
)

// The audit events after which an earlier value of a secret is unsafe or may not work.
const (
	Compromised = "sys/secret/compromised"
	Rotated     = "sys/rotation/promoted"
)

// Repeatable is the audit field of a Compromised event whose request has a line for the mark.
const Repeatable = "repeatable"

// LeakPath returns the path of the request that marks variables of OWNER/NAME/ENVIRONMENT.
func LeakPath(app string) string { return "sys/variables/" + app + "/leaked" }

// AppOfLeak is the inverse of LeakPath. It returns "" for another path.
func AppOfLeak(path string) string {
	app := strings.TrimSuffix(strings.TrimPrefix(path, "sys/variables/"), "/leaked")
	if strings.Count(app, "/") != 2 || LeakPath(app) != path {
		return ""
	}
	return app
}

// MaxChanges is how many changes one request to replay lost writes can have.
const MaxChanges = 200

// Line returns "VERB PATH?NAME=VALUE". Parameters are pairs of a name and a value. The path is
// relative to the record's mount, or with a leading slash, to its namespace.
func Line(verb, path string, parameters ...string) string {
	query := url.Values{}
	for i := 0; i+1 < len(parameters); i += 2 {
		query.Set(parameters[i], parameters[i+1])
	}
	return verb + " " + (&url.URL{Path: path, RawQuery: query.Encode()}).String()
}

// Change returns the request of a line in a record, or nil if the line is invalid.
func Change(line, namespace, mount string) *conclavev1.SnapshotChange {
	verb, target, _ := strings.Cut(line, " ")
	u, err := url.Parse(target)
	if err != nil || u.Path == "" {
		return nil
	}
	c := &conclavev1.SnapshotChange{Namespace: namespace, Verb: verb, Path: path.Join(mount, u.Path), Fields: map[string]string{}}
	if whole, ok := strings.CutPrefix(u.Path, "/"); ok {
		c.Path = whole
	}
	for name, values := range u.Query() {
		c.Fields[name] = values[0]
	}
	return c
}

// The values of LostWrites.Cause.
const (
	Restore   = "restore"
	Rollback  = "rollback"
	Recovery  = "recovery"
	Promotion = "promotion"
)

// InOwnCluster reports whether the cluster that lost writes had accepted them itself.
func InOwnCluster(l *conclavev1.LostWrites) bool { return l.Cause == Rollback || l.Cause == Recovery }

// Key is equal for changes with the same effect.
func Key(c *conclavev1.SnapshotChange) string {
	return fmt.Sprintf("%q %q %q %q %q %q", c.Namespace, c.Verb, c.Path, c.Named, c.Restriction, c.Fields)
}

// Supersedes reports whether a copy of a node's log says more than a known one, which can be nil. A
// short, intact copy says nothing about the damage in a longer one.
func Supersedes(log, known *conclavev1.ReplayedLog) bool {
	longer := log.Ends.GetSeconds() - known.GetEnds().GetSeconds()
	return known.GetEnds() == nil || longer > 0 || longer == 0 && log.Gap == ""
}
