// Package core is the one door to the secrets.
//
// Every edge builds the same Request and gets the same answer, the same decision and the same audit
// records for it. A call is judged and computed on one immutable view of the state; what it changes
// is committed in one transaction that is guarded by all it has read, the caller's identity and the
// mount included. An answer leaves only when both of its audit records are written.
package core

import (
	"context"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsearch"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/credential/custody"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/password"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/revocation"
	"github.com/conclave-secrets/conclave/core/credential/usage"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/iam/cubbyhole"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/iam/lockout"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/iam/policyhistory"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/iam/rights"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/iam/wrapping"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/health"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/namespace"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/operate/sys"
	"github.com/conclave-secrets/conclave/core/operate/unseal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/govern/breakglass"
	"github.com/conclave-secrets/conclave/govern/checklist"
	"github.com/conclave-secrets/conclave/govern/detect"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/govern/evidence"
	"github.com/conclave-secrets/conclave/govern/evidence/collect"
	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/govern/machine"
	"github.com/conclave-secrets/conclave/govern/replay"
	"github.com/conclave-secrets/conclave/govern/review"
	"github.com/conclave-secrets/conclave/lifecycle/app"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
	"github.com/conclave-secrets/conclave/lifecycle/profile"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
	"github.com/conclave-secrets/conclave/lifecycle/search"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// Config says what a Core is made of.
type Config struct {
	// ID and Incarnation are this node's; APIAddress is where clients reach it.
	ID          string
	Incarnation uint64
	APIAddress  string
	Version     string
	FSM         *fsm.FSM
	Audit       *audit.Log
	// AuditRetention is what the node applies to its log. Evidence packs report it.
	AuditRetention audit.Retention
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
	// Scratch is where snapshots are kept while they are verified or restored.
	Scratch snapshot.Scratch
	// Checkpoints configure the signed checkpoints of the audit logs.
	Checkpoints checkpoint.Options
	// TokenFiles are the federated tokens that the node's configuration offers to syncs.
	TokenFiles map[string]secretsync.TokenFile
	// Seals are those of the node's configuration.
	Seals seals.Config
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

	cfg        Config
	node       domain.Node
	host       domain.Host
	mounts     *mount.Router
	access     access.Policies
	identities *identity.Store
	tokens     *token.Store
	mfa        *mfa.Store
	authority  *authority.Store
	members    *member.Store
	quotas     *quota.Store
	readers    *readers.Store
	usage      *usage.Store
	machines   *machine.Store
	namespaces *namespace.Store
	wrapped    *wrapping.Store
	intents    *intent.Store
	leases     *lease.Store
	inventory  *inventory.Store
	snapshots  *snapshot.Store
	ceremonies *ceremony.Store
	backups    *backup.Store
	sinks      *auditsink.Store
	webhooks   *webhook.Store
	gate       hold.Gate
	cutoffs    *cutoff.Gate
	approvals  *approval.Store
	sharing    *sharing.Store
	profile    *profile.Store
	domains    []domain.Domain
	shapes     map[protoreflect.FullName]func(proto.Message) ([]byte, error)
	feed       state.Feed

	unsealer    *unseal.Unsealer
	seals       *seals.Store
	checkpoints *checkpoint.Store
	detections  *detect.Store

	inlines            state.Cache[credential, struct{}, *inline]
	parsed             state.Parsed
	turns              *turnLines
	durations          trail.Durations
	waiting            member.Waiting
	anonymous, fetches trail.Anonymous
	slots              slots

	// Replication is the cluster's side of a pair for disaster recovery.
	Replication *replication.Store
	// JoinRule lets pods join, and retires those that were scaled away.
	JoinRule *joinrule.Store
}

// New returns a sealed core.
func New(cfg Config) *Core {
	c := &Core{cfg: cfg, durations: trail.NewDurations(), turns: newTurnLines()}
	c.host = host{c}
	c.mounts = mount.NewRouter(cfg.Engines, cfg.Methods)
	c.identities = identity.New(c.mounts, &c.access)
	c.tokens = token.New(c.mounts, &c.access, c.identities, c.tokenPath, quota.CheckTokenCount)
	c.authority = authority.New(c.host)
	c.AWSSessions = awssession.New(c.host, c.mounts)
	about := member.Config{
		ID: cfg.ID, Incarnation: cfg.Incarnation, Version: cfg.Version, CertificateTTL: cfg.CertificateTTL, AdoptFormat: cfg.AdoptFormat, Peers: cfg.Peers,
	}
	c.members = member.New(c.host, c.authority, about)
	c.Restarts = member.NewRestarts(c.host, member.RestartConfig{Sealed: c.Sealed, Peers: cfg.Peers})
	c.quotas = quota.New(c.host, c.tokens, cfg.ID)
	c.readers = readers.New(c.host, c.mounts, c.tokens, cfg.Audit, cfg.Full)
	c.usage = usage.New(c.host, c.mounts)
	c.backups = backup.New(c.host, cfg.ID, c.saveArchive)
	hash := func(value []byte) []byte { return c.unsealer.Keys().Hash(value) }
	c.cutoffs = cutoff.NewGate(c.tokens)
	c.mfa = &mfa.Store{Mounts: c.mounts, Identities: c.identities, Tokens: c.tokens, Admit: c.cutoffs.AdmitLogin}
	c.tokens.LeastTerm = c.cutoffs.LeastTerm
	c.checkpoints = checkpoint.New(checkpoint.Parts{
		Options: cfg.Checkpoints, Host: c.host, Log: cfg.Audit, Node: cfg.ID, Incarnation: cfg.Incarnation, LeastTerm: c.cutoffs.LeastTerm,
	})
	searches := auditsearch.New(c.host, c.mounts, cfg.Audit)
	c.sharing = sharing.New(c.mounts, c.identities, c.tokens, c.cutoffs)
	c.mounts.Received, c.mounts.DirectoryLabels = c.sharing.Received, app.DirectoryLabels
	c.wrapped = wrapping.New(hash, c.cutoffs.AdmitUnwrap)
	c.intents = intent.New(c.host, c.mounts, c.backups)
	c.snapshots = snapshot.New(snapshot.Parts{
		Host: c.host, Mounts: c.mounts, WriteState: cfg.FSM.Save, Kinds: c.Kinds, Ring: c.ring, LeastTerm: c.cutoffs.LeastTerm, Full: cfg.Full, Scratch: cfg.Scratch,
	})
	c.leases = lease.New(c.host, c.mounts, c.tokens, c.intents, c.quotas)
	c.namespaces = namespace.New(c.host, c.mounts, c.authority, c.leases, c.backups.Holding, c.snapshots.Unpark)
	terms := ceremony.NewTerms(c.host, c.authority, func() ceremony.Ring { return c.unsealer.Keys() })
	c.ceremonies = ceremony.New(c.host, terms, c.namespaces, c.tokens, func(ctx context.Context, root *secret.Bytes) error { return c.unsealer.Offer(ctx, root) })
	c.Replication = replication.New(c.host, c.mounts, c.ceremonies, func() replication.Keys { return c.unsealer.Keys() }, c.snapshots.Holds)
	c.unsealer = c.newUnsealer()
	keys := &custody.Store{Host: c.host, Mounts: c.mounts, Backups: c.backups, Replication: c.Replication, Authority: c.authority}
	c.mounts.Attest = keys.Attester
	c.mounts.Tokens = idtoken.ForMount
	c.seals = seals.New(seals.Parts{
		Config: cfg.Seals, Host: c.host, Unsealer: c.unsealer, Consent: c.ceremonies.Consent("seal", "a request to add a seal"), Node: cfg.ID,
	})
	c.sinks = auditsink.New(auditsink.Parts{Config: cfg.Sinks, Host: c.host, Log: cfg.Audit, Version: cfg.Version})
	info := sys.Config{ID: cfg.ID, Metrics: cfg.Metrics, Hash: hash, DRMode: c.Replication.Mode}
	c.webhooks = webhook.New(c.host)
	c.JoinRule = joinrule.New(joinrule.Parts{Host: c.host, Members: c.members, Ceremonies: c.ceremonies, Review: cfg.ReviewPod})
	c.members.JoinByRule = c.JoinRule.Join
	enrollments := enrollment.New(c.host, c.authority, c.cutoffs)
	c.inventory = inventory.New(c.host, c.mounts, c.intents, &c.feed)
	rotations := rotation.New(c.host, c.mounts, c.inventory, c.intents, c.webhooks, c.readers)
	c.approvals = approval.New(approval.Parts{
		Host: c.host, Mounts: c.mounts, Identities: c.identities, Tokens: c.tokens, Cutoffs: c.cutoffs, Rotators: rotation.Webhooks, Hash: hash, Full: cfg.Full,
	})
	c.wrapped.Held = c.approvals.Wrapped
	syncs := secretsync.New(secretsync.Parts{
		Host: c.host, Mounts: c.mounts, Tokens: c.tokens, Cutoffs: c.cutoffs, Feed: &c.feed, TokenFiles: cfg.TokenFiles,
	})
	c.profile = profile.New(c.host, c.mounts, c.Replication)
	found := findings.New(findings.Parts{
		Host: c.host, Mounts: c.mounts, Identities: c.identities, Tokens: c.tokens, Inventory: c.inventory, Rotations: rotations, LeastTerm: c.cutoffs.LeastTerm,
	})
	orders := breakglass.New(breakglass.Parts{
		Host: c.host, Log: cfg.Audit, Gate: c.cutoffs, Mounts: c.mounts, Policies: &c.access, Identities: c.identities, Tokens: c.tokens,
		Readers: c.readers, Intents: c.intents, Rotations: rotations, Inventory: c.inventory, Members: c.members, Authority: c.authority, Terms: terms,
		Findings: found, Searches: searches, Backups: c.backups, JoinRule: c.JoinRule,
	})
	effect := &effective.Store{
		Mounts: c.mounts, Policies: &c.access, Identities: c.identities, Tokens: c.tokens, Sharing: c.sharing, Readers: c.readers, Orders: c.cutoffs,
	}
	reviews := &review.Store{Host: c.host, Effective: effect}
	c.machines = &machine.Store{Host: c.host, Mounts: c.mounts, Tokens: c.tokens}
	rollout := &checklist.Store{Host: c.host, Effective: effect, Machines: c.machines, Rotations: rotations, Sinks: c.sinks}
	c.detections = &detect.Store{Host: c.host, Mounts: c.mounts, Log: cfg.Audit, Node: cfg.ID}
	replays := &replay.Store{Host: c.host, Mounts: c.mounts, Policies: &c.access, Identities: c.identities, Tokens: c.tokens, Log: cfg.Audit}
	packs := evidence.New(evidence.Parts{
		Sources: collect.Sources{
			Host: c.host, Mounts: c.mounts, Inventory: c.inventory, Identities: c.identities, Backups: c.backups, Effective: effect, Machines: c.machines,
			Read: c.readAs, Log: cfg.Audit, Retention: cfg.AuditRetention,
		},
		Checkpoints: c.checkpoints, Authority: c.authority, Full: cfg.Full, Version: cfg.Version,
	})
	c.domains = []domain.Domain{
		sys.New(c.host, c.mounts, c.authority, info).Domain(),
		c.mounts.Domain(), c.identities.Domain(), c.tokens.Domain(), c.authority.Domain(), c.namespaces.Domain(), c.members.Domain(), c.quotas.Domain(), c.readers.Domain(), cubbyhole.New(c.tokens).Domain(), c.wrapped.Domain(), password.Domain(), ceremony.ShareDomain(c.ceremonies.Shown), lockout.Domain(),
		c.intents.Domain(), c.leases.Domain(), c.inventory.Domain(), rotations.Domain(), c.webhooks.Domain(), c.snapshots.Domain(), c.backups.Domain(), terms.Domain(), c.ceremonies.Domain(), hold.Domain(c.mounts, backup.Resume),
		orders.Domain(), c.sharing.Domain(), c.Replication.Domain(), searches.Domain(), c.checkpoints.Domain(),
		enrollments.Domain(), app.New(c.mounts, &c.access, c.tokens, enrollments, c.cutoffs).Domain(), c.profile.Domain(),
		c.detections.Domain(), replays.Domain(),
		effect.Domain(), reviews.Domain(), c.machines.Domain(), rollout.Domain(),
		(&health.Reporter{Host: c.host, Members: c.members, Version: cfg.Version}).Domain(),
		c.sinks.Domain(),
		c.mfa.Domain(),
		syncs.Domain(),
		c.AWSSessions.Domain(),
		c.seals.Domain(),
		packs.Domain(),
		(&idtoken.Store{Host: c.host, Identities: c.identities, Gate: c.cutoffs}).Domain(),
		c.JoinRule.Domain(),
		search.New(c.host, c.mounts, c.inventory).Domain(),
		found.Domain(),
		keys.Domain(), c.usage.Domain(),
		(&revocation.Store{Host: c.host, Mounts: c.mounts, Inventory: c.inventory}).Domain(),
		policyhistory.Domain(), c.approvals.Domain(),
		rights.New(c.mounts, &c.access, c.identities, c.tokens).Domain(),
		{Metrics: c.durations, Records: engine.Declare(engine.RestoreNever, responsePrefix+"*"), Tidy: []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: surplusResponses}}},
	}
	c.inventory.Include(c.domains)

	c.mounts.BuiltIn = c.builtInMounts()
	c.shapes = c.mounts.Encoders()
	return c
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
