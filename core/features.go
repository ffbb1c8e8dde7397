package core

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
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
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/operate/ceremony"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/consolelink"
)

// Features is what the packages in lifecycle and govern add to core. All fields are required.
// Checks that deny requests are not among them: the request path calls those directly.
type Features struct {
	Domains []domain.Domain
	Callers CallerObserver
	// AdoptProfile adds the production profile to the first transaction of a new cluster.
	AdoptProfile func(tx *state.Tx) (*conclavev1.ProfileStatus, error)
	// Rotators returns the webhooks to which the rotation policies of a namespace send values.
	Rotators func(*state.View) ([]string, error)
}

// CallerObserver learns where credentials are used. Its methods run on the request path, and must
// not block.
type CallerObserver interface {
	// Saw is called for each successful operation. The caller is nil if it is anonymous.
	Saw(caller *access.Caller, remote string, now time.Time)
	// SawLogin is called when an auth method has accepted a login.
	SawLogin(target mount.Target, call *engine.Call)
}

// Services are the parts of core that features use.
type Services struct {
	Host domain.Host
	// NodeID, Version and Audit are those of this node.
	NodeID, Version string
	Audit           *audit.Log
	// ClientAddresses and Console are those of Config.
	ClientAddresses []string
	Console         consolelink.Origin
	// Full reports whether the disks have no room for writes. It may be nil.
	Full func() bool
	// ReadAs sends a read or list through the request path for an authenticated caller.
	ReadAs func(ctx context.Context, caller *access.Caller, namespace string, verb engine.Verb, path string, in proto.Message) (proto.Message, error)

	Feed     *state.Feed
	Mounts   *mount.Router
	Policies *access.Policies
	Webhooks *webhook.Store

	Approvals  *approval.Store
	Cutoffs    *cutoff.Gate
	Guard      *guard.Guard
	Identities *identity.Store
	People     people.Directory
	Sharing    *sharing.Store
	Tokens     *token.Store

	Authority   *authority.Store
	Backups     *backup.Store
	JoinRule    *joinrule.Store
	Members     *member.Store
	Replication *replication.Store
	Terms       *ceremony.Terms

	Checkpoints *checkpoint.Store
	Searches    *auditsearch.Store
	Sinks       *auditsink.Store

	Intents   *intent.Store
	Inventory *inventory.Store
	Leases    *lease.Store
	Readers   *readers.Store
	Variables *variables.Store
}

func (c *Core) services() *Services {
	return &Services{
		ClientAddresses: c.cfg.ClientAddresses, Console: c.cfg.Console, Host: c.host, NodeID: c.cfg.ID, Version: c.cfg.Version, Audit: c.cfg.Audit, Full: c.cfg.Full, ReadAs: c.readAs,
		Feed: &c.feed, Mounts: c.mounts, Policies: &c.access, Webhooks: c.webhooks,
		Approvals: c.approvals, Cutoffs: c.cutoffs, Guard: c.guard, Identities: c.identities, People: c.people(), Sharing: c.sharing, Tokens: c.tokens,
		Authority: c.authority, Backups: c.backups, JoinRule: c.JoinRule, Members: c.members,
		Replication: c.Replication, Terms: c.terms,
		Checkpoints: c.checkpoints, Searches: c.searches, Sinks: c.sinks,
		Intents: c.intents, Inventory: c.inventory, Leases: c.leases, Readers: c.readers, Variables: c.variables,
	}
}
