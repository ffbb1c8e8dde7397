package engine

import (
	"context"
	"time"
)

// Use says how often one caller has performed an operation with one version of a credential.
type Use struct {
	Subject   string
	Version   uint32
	Operation string
	Count     uint64
	// Core sets the remaining fields. Caller and CallerID are as in audit records, and empty for
	// the sum of the callers that did not fit into the node's memory.
	Caller, CallerID string
	Last             time.Time
}

// Count notes uses without a write. If the request succeeds, the node adds them up in memory, and
// the leader later passes the sums to Engine.Used. A node that crashes loses its sums, and a report
// with an unknown outcome can count twice.
func (c *Call) Count(subject string, version uint32, operation string, n uint64) {
	for i := range c.Uses {
		if u := &c.Uses[i]; u.Version == version && u.Operation == operation && u.Subject == subject {
			u.Count += n
			return
		}
	}
	c.Uses = append(c.Uses, Use{Subject: subject, Version: version, Operation: operation, Count: n})
}

// Meter has the uses of a mount that have not reached Engine.Used yet.
type Meter interface {
	// Unreported returns how many uses of a version this node has.
	Unreported(subject string, version uint32) uint64
	// Report hands this node's uses to the leader, and ReportAll those of all nodes. Both wait for
	// the network, so a route calls them through Ask. ReportAll returns the nodes that failed.
	Report(ctx context.Context) error
	ReportAll(ctx context.Context) (missing []string)
}
