// Package domain is the contract between core and the domains that it is made of.
package domain

import (
	"context"
	"log/slog"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Domain is a part of core that looks after records of its own. Each field may be empty.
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
	// Jobs are the leader's.
	Jobs []cluster.Job
	// Keep forgets what was worked out from records of namespaces that are not open.
	Keep func(open func(namespace string) bool)
	// Answer is this node's to what a member reports or asks, nil if that is for another domain.
	Answer func(ctx context.Context, report proto.Message) proto.Message
}

// Answer is this node's to a report or question of a member, nil if the message is none.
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
}

// Host is what domains have of the node that they run on.
type Host interface {
	// Node is this node's place in the cluster.
	Node() Node
	Logger() *slog.Logger
	// State is what this node has applied, sealed or not, and View what an open one reads.
	State() *fsm.State
	View() (*state.View, error)
	// Use keeps the keys until done is called.
	Use() (done func(), err error)
	// Note puts an event of the node's own on record.
	Note(what string, fields ...audit.Field) error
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
	Servers() []cluster.Server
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
