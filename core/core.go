// Package core is the request path: every request of every API is authenticated, authorized, run
// and audited here. Start at Core.Do.
//
// A request is evaluated on one immutable view of the state. Its changes are committed in one
// transaction, on the condition that nothing it has read has changed, including the caller's
// identity and the mount. The response is sent only after its audit records are written.
//
// The packages below core own the records that requests depend on. Features in lifecycle and govern
// are built on top of core, and plug in through Config.Features.
package core

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsearch"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/usage"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/wrapping"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/namespace"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/precedence"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/streams"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// Config says what a Core is made of.
type Config struct {
	// ID and Incarnation are this node's; APIAddress is where clients reach it.
	ID          string
	Incarnation uint64
	APIAddress  string
	// PeerAddress is where the other nodes reach it. Moves is nil without a network.
	PeerAddress string
	Moves       Moves
	// ClientAddresses, if set, are given to clients instead of those of the nodes.
	ClientAddresses []string
	// Console is the address of the web console, if it has a fixed one.
	Console consolelink.Origin
	Version string
	FSM     *fsm.FSM
	Audit   *audit.Log
	// Features builds the features on the services of this core. It is required, because a restore
	// must know every kind of record.
	Features func(*Services) Features
	// Sinks are the audit sinks of the node's configuration.
	Sinks   auditsink.Config
	Engines []engine.Engine
	// Methods are the auth methods.
	Methods []engine.Engine
	Peers   Peers
	Logger  *slog.Logger
	// Metrics are what the node measures; nil means nothing.
	Metrics prometheus.Gatherer
	// CertificateTTL is how long nodes' certificates are valid; 0 means 30 days.
	CertificateTTL time.Duration
	// AdoptFormat makes sure that only versions that know a format of records start on the data of
	// this node from now on.
	AdoptFormat func(format uint32) error
	// Full reports whether the cluster has no room for writes, apart from what its nodes have set
	// aside; nil means never.
	Full func() bool
	// OtherQuorum is cluster.Node.OtherQuorum, or nil.
	OtherQuorum func() []string
	// Scratch is where snapshots are kept while they are verified or restored.
	Scratch snapshot.Scratch
	// Checkpoints configure the signed checkpoints of the audit logs.
	Checkpoints checkpoint.Options
	// Seals are those of the node's configuration.
	Seals seals.Config
	// Network carries the HTTP requests of routes and jobs; nil means direct connections.
	Network *outbound.Network
	// DialPartner opens the connections to the other cluster of a pair.
	DialPartner replication.Dial
	// Expirations returns those of the node's certificates; nil means none.
	Expirations func() []*conclavev1.Expiration
	// Facts may be nil.
	Facts func() NodeFacts
	// ReviewPod verifies the tokens of pods that join; nil means that the node is not in
	// Kubernetes.
	ReviewPod joinrule.Review
}

// Peers carries what core says to other members. A call that certainly did not reach the member
// fails with a fault kind other than Unknown.
type Peers interface {
	Forward(ctx context.Context, server string, call *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)
	member.Peers
	member.RestartPeers
	unseal.Peers
}

// Core answers requests. Make it with New, give it its Node, and Run it.
type Core struct {
	// Restarts lets the nodes restart one at a time.
	Restarts *member.Restarts
	// AWSSessions authenticates clients of the AWS Secrets Manager API.
	AWSSessions *awssession.Store
	// Budget limits the memory of the large requests of all APIs.
	Budget admission.Budget

	cfg         Config
	node        domain.Node
	host        domain.Host
	mounts      *mount.Router
	access      access.Policies
	identities  *identity.Store
	tokens      *token.Store
	mfa         *mfa.Store
	authority   *authority.Store
	members     *member.Store
	quotas      *quota.Store
	readers     *readers.Store
	usage       *usage.Store
	namespaces  *namespace.Store
	wrapped     *wrapping.Store
	intents     *intent.Store
	leases      *lease.Store
	inventory   *inventory.Store
	variables   *variables.Store
	snapshots   *snapshot.Store
	ceremonies  *ceremony.Store
	backups     *backup.Store
	sinks       *auditsink.Store
	webhooks    *webhook.Store
	restoreHold hold.Gate
	cutoffs     *cutoff.Gate
	guard       *guard.Guard
	approvals   *approval.Store
	sharing     *sharing.Store
	terms       *ceremony.Terms
	searches    *auditsearch.Store
	features    Features
	domains     []domain.Domain
	shapes      map[protoreflect.FullName]func(proto.Message) ([]byte, error)
	feed        state.Feed
	streams     *streams.Registry

	unsealer    *unseal.Unsealer
	seals       *seals.Store
	checkpoints *checkpoint.Store

	inlines            state.Cache[credential, struct{}, *inline]
	parsed             state.Parsed
	writers            precedence.Queue
	durations          trail.Durations
	waiting            member.Waiting
	anonymous, fetches trail.Anonymous
	slots              slots
	turns              sync.Map // of *turn, by state.Key

	// Replication is the cluster's side of a pair for disaster recovery.
	Replication *replication.Store
	// JoinRule lets pods join, and retires those that were scaled away.
	JoinRule *joinrule.Store

	// outageLogged is the period of the last message of logOutage.
	outageLogged atomic.Int64
}

// Join gives the core its place in the cluster. It comes before Run and before any request.
func (c *Core) Join(node domain.Node) { c.node = node }

// Members looks after the nodes.
func (c *Core) Members() *member.Store { return c.members }

// Sealed reports whether this node lacks the keys, or has them only for calls that are under way.
func (c *Core) Sealed() bool { return c.unsealer.Sealed() }

// use returns the keys for the time of a call. The caller calls done.
func (c *Core) use() (k *unseal.Keys, done func(), err error) { return c.unsealer.Use() }

// servable returns the view that a request is served from. The node may have applied its own
// removal while the request waited for s, and it wipes the keys only after the request is done.
func (c *Core) servable(s *fsm.State) (*state.View, error) {
	if c.unsealer.Removed() {
		return nil, state.ErrSealed
	}
	if err := c.checkpoints.Admit(s); err != nil {
		return nil, err
	}
	return state.Unsealed(s)
}

// tokenPath is where a token is kept.
func (c *Core) tokenPath(of string) string { return c.unsealer.Keys().TokenPath(of) }

// cluster is the id of the cluster, "" before init.
func (c *Core) cluster() string { return state.Cluster(c.cfg.FSM.State()) }

// hash returns the keyed hash that stands for a secret value in audit records.
func (c *Core) hash(value []byte) []byte { return c.unsealer.Keys().Hash(value) }
