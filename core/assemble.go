package core

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsearch"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/auditlog/checkpoint"
	"github.com/conclave-secrets/conclave/core/credential/custody"
	"github.com/conclave-secrets/conclave/core/credential/imports"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/credential/password"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/revocation"
	"github.com/conclave-secrets/conclave/core/credential/usage"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/awssession"
	"github.com/conclave-secrets/conclave/core/iam/cubbyhole"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/iam/identity/cleanup"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/iam/lockout"
	"github.com/conclave-secrets/conclave/core/iam/mfa"
	"github.com/conclave-secrets/conclave/core/iam/people"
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
	"github.com/conclave-secrets/conclave/core/operate/clock"
	"github.com/conclave-secrets/conclave/core/operate/expiration"
	"github.com/conclave-secrets/conclave/core/operate/health"
	"github.com/conclave-secrets/conclave/core/operate/joinrule"
	"github.com/conclave-secrets/conclave/core/operate/lostwrites"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/namespace"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/operate/sys"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/streams"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// New returns a sealed core. It builds the groups of domains from the lowest to the highest, and
// then the features.
func New(cfg Config) *Core {
	cfg.Logger = redact.Logger(cfg.Logger)
	c := &Core{cfg: cfg, durations: trail.NewDurations()}
	c.host = host{c}
	c.mounts = mount.NewRouter(cfg.Engines, trail.AuditRoles(cfg.Methods))
	c.streams = streams.New(&c.feed, c.streamBarrier)
	c.addDomains(c.mounts.Domain(), c.requestDomain(), domain.Domain{Metrics: c.streams})
	c.buildIAM()
	c.buildApprovalsAndWebhooks()
	c.buildOperate()
	c.buildAuditLog()
	c.buildCredential()

	c.features = cfg.Features(c.services())
	c.addDomains(c.features.Domains...)
	c.approvals.Rotators = c.features.Rotators

	c.inventory.Include(c.domains)
	c.mounts.Register(c.builtInMounts())
	c.shapes = c.mounts.Encoders()
	return c
}

func (c *Core) addDomains(domains ...domain.Domain) { c.domains = append(c.domains, domains...) }

// requestDomain has the stored responses and the metrics of the request path itself.
func (c *Core) requestDomain() domain.Domain {
	return domain.Domain{
		Records: engine.Declare(engine.RestoreNever, responsePrefix+"*"),
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: surplusResponses, WhileHeld: true}},
		Metrics: c.durations,
	}
}

func (c *Core) people() people.Directory {
	return people.Directory{Mounts: c.mounts, Identities: c.identities}
}

func (c *Core) buildIAM() {
	c.identities = identity.New(c.mounts, &c.access)
	c.tokens = token.New(c.mounts, &c.access, c.identities, c.tokenPath, quota.CheckTokenCount)
	c.cutoffs = cutoff.NewGate(c.tokens)
	c.guard = &guard.Guard{Mounts: c.mounts, Orders: c.cutoffs}
	c.quotas = quota.New(c.host, c.tokens, c.cfg.ID)
	c.mfa = &mfa.Store{Mounts: c.mounts, Identities: c.identities, Tokens: c.tokens, Admit: c.cutoffs.AdmitLogin}
	c.sharing = sharing.New(c.mounts, c.people(), c.tokens, c.guard)
	c.wrapped = wrapping.New(c.hash, c.cutoffs.AdmitUnwrap)
	c.AWSSessions = awssession.New(c.host, c.mounts)
	c.tokens.LeastTerm = c.cutoffs.LeastTerm
	c.mounts.ExemptRevocation, c.mounts.Policies = guard.Revocation.Exempt, &c.access
	c.mounts.Received, c.mounts.Tokens = c.sharing.Received, idtoken.ForMount
	c.addDomains(
		c.identities.Domain(),
		c.people().Domain(),
		cleanup.Domain(c.host, c.mounts, c.identities),
		c.tokens.Domain(),
		c.quotas.Domain(),
		cubbyhole.New(c.tokens).Domain(),
		c.wrapped.Domain(),
		lockout.Domain(),
		hold.Domain(c.mounts, afterConfirmation, lostwrites.Describe, c.cfg.OtherQuorum),
		c.sharing.Domain(),
		c.mfa.Domain(),
		c.AWSSessions.Domain(),
		(&idtoken.Store{Host: c.host, Identities: c.identities, Gate: c.cutoffs, Mounts: c.mounts, Tokens: c.tokens}).Domain(),
		policyhistory.Domain(),
		rights.New(c.mounts, &c.access, c.identities, c.tokens).Domain(),
	)
}

func (c *Core) buildApprovalsAndWebhooks() {
	c.webhooks = webhook.New(c.host)
	c.approvals = approval.New(approval.Parts{
		Host: c.host, Mounts: c.mounts, Identities: c.identities, Tokens: c.tokens, Cutoffs: c.cutoffs,
		Hash: c.hash, Full: c.cfg.Full, Console: c.cfg.Console,
	})
	c.wrapped.Held = c.approvals.Wrapped
	c.addDomains(c.webhooks.Domain(), c.approvals.Domain())
}

// buildOperate passes the unsealer in closures, because the unsealer needs the other stores too.
func (c *Core) buildOperate() {
	cfg := &c.cfg
	c.authority = authority.New(c.host)
	c.members = member.New(c.host, c.authority, member.Config{
		ID: cfg.ID, Incarnation: cfg.Incarnation, Version: cfg.Version,
		CertificateTTL: cfg.CertificateTTL, AdoptFormat: cfg.AdoptFormat, Peers: cfg.Peers, BackupDirectory: backup.Directory, Console: string(cfg.Console),
		PeerAddress: cfg.PeerAddress, CheckMove: c.checkMove,
		FollowerVote: func() (uint32, string) { return c.Replication.FollowerVote() },
	})
	c.Restarts = member.NewRestarts(c.host, member.RestartConfig{Sealed: c.Sealed, Peers: cfg.Peers})
	c.backups = backup.New(c.host, cfg.ID, c.saveArchive)
	c.snapshots = snapshot.New(snapshot.Parts{
		Host: c.host, Mounts: c.mounts, WriteState: cfg.FSM.Save, Kinds: c.Kinds, Ring: c.ring,
		LeastTerm: c.cutoffs.LeastTerm, Full: cfg.Full, Scratch: cfg.Scratch, Guard: c.guard,
		Entry: inventory.EntryIn, IsRevoked: inventory.IsProvenRevokedIn,
	})
	c.namespaces = namespace.New(c.host, c.mounts, c.authority, c.backups.Holding, c.snapshots.Unpark)
	c.terms = ceremony.NewTerms(c.host, c.authority, func() ceremony.Ring { return c.unsealer.Keys() })
	c.ceremonies = ceremony.New(c.host, c.terms, c.namespaces, c.tokens,
		func(ctx context.Context, root *secret.Bytes) error { return c.unsealer.Offer(ctx, root) })
	c.Replication = replication.New(replication.Parts{
		Host: c.host, Mounts: c.mounts, Ceremonies: c.ceremonies, Terms: c.terms, Holds: c.snapshots.Holds,
		Dial: cfg.DialPartner, ClientAddresses: cfg.ClientAddresses,
		Keys:         func() replication.Keys { return c.unsealer.Keys() },
		FlushReaders: func(ctx context.Context) []string { return c.readers.Flush(ctx) },
		FlushUsage:   func(ctx context.Context) []string { return c.usage.ReportAll(ctx) },
	})
	c.unsealer = c.newUnsealer()
	c.seals = seals.New(seals.Parts{
		Config: cfg.Seals, Host: c.host, Unsealer: c.unsealer, Node: cfg.ID,
		Consent: c.ceremonies.Consent("seal", "a request to add a seal"),
	})
	c.JoinRule = joinrule.New(joinrule.Parts{Host: c.host, Members: c.members, Ceremonies: c.ceremonies, Review: cfg.ReviewPod})
	c.members.JoinByRule = c.JoinRule.Join
	info := sys.Config{ID: cfg.ID, Metrics: cfg.Metrics, Hash: c.hash, DRMode: c.Replication.Mode}
	c.addDomains(
		sys.New(c.host, c.mounts, c.authority, info).Domain(),
		clock.Domain(c.host),
		c.authority.Domain(),
		c.namespaces.Domain(),
		c.members.Domain(),
		c.ceremonies.ShareDomain(ceremony.Consents{
			Promotion: c.Replication.PromotionTerms, Pairing: c.Replication.PairingTerms, Seal: c.seals.ConsentTerms, JoinRule: c.JoinRule.ConsentTerms,
		}),
		c.snapshots.Domain(),
		lostwrites.Domain(c.host, c.mounts, c.senderFor),
		c.backups.Domain(),
		c.terms.Domain(),
		c.ceremonies.Domain(),
		c.Replication.Domain(),
		(&health.Reporter{Host: c.host, Members: c.members, Version: cfg.Version}).Domain(),
		(&expiration.Watcher{
			Host: c.host, Mounts: c.mounts, Authority: c.authority,
			OfNode: []func() []*conclavev1.Expiration{cfg.Expirations, c.seals.Expirations},
		}).Domain(),
		c.seals.Domain(),
		c.JoinRule.Domain(),
	)
}

func (c *Core) buildAuditLog() {
	cfg := &c.cfg
	c.checkpoints = checkpoint.New(checkpoint.Parts{
		Options: cfg.Checkpoints, Host: c.host, Log: cfg.Audit, Node: cfg.ID, Incarnation: cfg.Incarnation,
		LeastTerm: c.cutoffs.LeastTerm,
	})
	c.searches = auditsearch.New(c.host, c.mounts, c.people(), cfg.Audit, c.checkpoints.UnrecordedLoss)
	c.sinks = auditsink.New(auditsink.Parts{Config: cfg.Sinks, Host: c.host, Log: cfg.Audit, Version: cfg.Version})
	c.addDomains(c.searches.Domain(), c.checkpoints.Domain(), c.sinks.Domain())
}

func (c *Core) buildCredential() {
	c.readers = readers.New(c.host, c.mounts, c.tokens, c.cfg.Audit, c.cfg.Full)
	c.usage = usage.New(c.host, c.mounts)
	c.intents = intent.New(c.host, c.mounts, c.backups)
	c.leases = lease.New(c.host, c.mounts, c.tokens, c.intents, c.quotas)
	c.inventory = inventory.New(c.host, c.mounts, c.intents, &c.feed)
	c.variables = &variables.Store{Mounts: c.mounts, Guard: c.guard, Inventory: c.inventory, Readers: c.readers, Policies: &c.access}
	c.guard.IncludersOf, c.guard.IsReferrer = c.variables.IncludersOf, c.variables.IsReferrer
	c.readers.Dependents, c.readers.NewestBetween = c.variables.DependentsAt, c.variables.NewestBetween
	c.readers.NameOfPerson = func(v *state.View, id string) string { return c.people().NameOfPerson(v, id) }
	c.inventory.Referenced = c.variables.Referenced
	keys := &custody.Store{Host: c.host, Mounts: c.mounts, Backups: c.backups, Replication: c.Replication, Authority: c.authority}
	c.mounts.Attest, c.namespaces.Leases = keys.Attester, c.leases
	c.addDomains(
		c.readers.Domain(),
		password.Domain(),
		c.intents.Domain(),
		c.leases.Domain(),
		c.inventory.Domain(),
		keys.Domain(),
		c.usage.Domain(),
		(&imports.Store{Host: c.host, Mounts: c.mounts, Guard: c.guard, Identities: c.identities, Tokens: c.tokens, MFA: c.mfa, Wrapped: c.wrapped, Leases: c.leases}).Domain(),
		(&revocation.Store{Host: c.host, Mounts: c.mounts, Inventory: c.inventory}).Domain(),
	)
}

// afterConfirmation is part of the transaction that ends a hold.
func afterConfirmation(tx *state.Tx, now time.Time) error {
	if err := lostwrites.Confirm(tx); err != nil {
		return err
	}
	return backup.Resume(tx, now)
}
