// Package domain is the contract between the request path and its domains: the packages in core,
// lifecycle and govern that own routes, records or jobs.
package domain

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core/precedence"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domain is everything that a package registers with core. Each field may be empty.
type Domain struct {
	// Mounts are built-in mounts of its own, by path.
	Mounts map[string]*engine.Engine
	// Sys are its routes below sys/.
	Sys []engine.Route
	// Records declares what a restore and a promotion do with each kind of its records, by their
	// whole paths. It is empty only if the domain stores nothing.
	Records engine.Kinds
	// Credentials are its entries in the inventory. Their functions get the records below "core/",
	// and the entries and permissions have paths below "sys/".
	Credentials *engine.Credentials
	// Tidy finds the records that serve nothing any more. The leader removes them.
	Tidy []Search
	// Jobs run on the leader, for the length of its term. They pause while the cluster is on hold
	// after a restore or lost writes; see package hold.
	Jobs []cluster.Job
	// JobsWhileHeld are jobs that continue during a hold. They must tolerate a partly restored
	// state, and must not change an external system because of it.
	JobsWhileHeld []cluster.Job
	// Run is background work for every node, sealed or not. It returns when ctx is canceled.
	Run func(ctx context.Context)
	// Metrics are exported by every node.
	Metrics prometheus.Collector
	// Keep limits the cached data to the namespaces that are open. It is called after a seal.
	Keep func(open func(namespace string) bool)
	// Answer responds to a message of Host.Ask or Host.Report. It returns nil if the message is for
	// another domain.
	Answer func(ctx context.Context, report proto.Message) proto.Message
}

// Answer returns the response of the domain that handles a message, or nil if none does.
func Answer(ctx context.Context, domains []Domain, message proto.Message) proto.Message {
	for _, d := range domains {
		if d.Answer != nil {
			if answer := d.Answer(ctx, message); answer != nil {
				return answer
			}
		}
	}
	return nil
}

// Search finds records of a namespace for a job of the leader, whose name stands in audit records.
// Searches may share one.
type Search struct {
	Job   string
	Every time.Duration
	Find  func(v *state.View, now time.Time) []string
	// WhileHeld lets the search continue during a hold. A restore writes records in batches, so a
	// record can then lack the one that it belongs to.
	WhileHeld bool
}

// Host gives a domain access to the node that it runs on.
type Host interface {
	// Node is this node's place in the cluster.
	Node() Node
	Logger() *slog.Logger
	// State is what this node has applied, sealed or not, and View what an open one reads.
	State() *fsm.State
	View() (*state.View, error)
	// Use keeps the keys until done is called.
	Use() (done func(), err error)
	// Writer orders the attempts of one change among those of all requests and jobs.
	Writer() precedence.Writer
	// Finish adds the events and fences that a job's transaction implies. It rejects one that
	// changes secrets without a decision (see guard.Verify), or whose job must pause for a hold.
	Finish(ctx context.Context, tx *state.Tx) error
	// AfterCommit writes the audit events of a committed transaction, and runs its effects.
	AfterCommit(ctx context.Context, tx *state.Tx) error
	// Note writes an event of the cluster or this node to the audit log immediately. Use Tx.Audit
	// for an event that describes a commit.
	Note(what string, fields ...audit.Field) error
	// NoteIn is Note for an event of the namespace with an ID.
	NoteIn(namespace, what string, fields ...audit.Field) error
	// Raise adds a webhook event to a transaction. It is delivered after the commit. The data must
	// match the catalog in internal/events, and must not contain a secret value.
	Raise(tx *state.Tx, now time.Time, event string, data map[string]any) error
	// Self returns the Raft server ID of this node.
	Self() string
	// Ask sends a message to Domain.Answer on a member, which may be this node. Domains call it
	// through member.AskAll or member.Ask, which classify the error.
	Ask(ctx context.Context, server string, message proto.Message) (proto.Message, error)
	// Report sends a message to Domain.Answer on the leader, which may be this node. It returns nil
	// if no response arrives. The caller must not hold the keys.
	Report(ctx context.Context, message proto.Message) proto.Message
}

// Node is the part of cluster.Node that core and its domains use.
type Node interface {
	View(ctx context.Context) (*fsm.State, time.Time, error)
	StaleView() (s *fsm.State, now time.Time, age time.Duration, err error)
	Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error)
	Transfer(ctx context.Context, to string) (string, error)
	Now() time.Time
	Ahead() time.Duration
	Leader() string
	IsLeader() bool
	Serving() error
	ReadFailure() error
	Servers() []cluster.Server
	Progress() cluster.Progress
	Placement() []placement.Node
	ActiveAlarms() []cluster.Alarm
	Alarm(key, text string)
	Shred(index uint64) error
}

// ForOperators marks routes that concern the cluster as a whole. Who may write everywhere shall not
// thereby operate it.
func ForOperators(routes ...engine.Route) []engine.Route {
	for i := range routes {
		routes[i].RootNamespace = true
		routes[i].Sudo = !routes[i].Anonymous
	}
	return routes
}

// ErrMoved refuses what only the leader does.
var ErrMoved = fault.New(fault.Unavailable, "the leader has changed; try again")
