package access

import (
	"net/netip"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Caller is who a call speaks for, as one state of the cluster knows them. It is shared by calls
// and never changes.
type Caller struct {
	audit.Identity
	// Namespace is the id of the one that the caller belongs to, and that its policies speak of.
	Namespace string
	// Policies are the names of those that make the ACL.
	Policies []string
	// Withdrawn are the policies that a token has lost since it was issued. They still restrict it.
	Withdrawn []string
	ACL       *policy.ACL
	// WithoutTeamRoles marks a token whose creator, or one before that, has named its policies.
	WithoutTeamRoles bool
	// Record is the token or certificate that proves who calls, and Parents are the tokens that it
	// was made with: it ends with any of them, at once, whether or not its own record is still
	// there. Parents may be of namespaces above, see Parent.
	Record  string
	Parents []string
	Token   *peerv1.TokenRecord // nil without one
	Bound   []netip.Prefix
	// Certificate is the SHA-256 of the client certificate that it needs, and Certifier the origin
	// of the token that was bound to it first.
	Certificate []byte
	Certifier   string
	// Chain is the engine.Login.Chain of the caller's login.
	Chain string
	// Origin is the record of the role or user that a token came by, such as that of
	// auth/approle/role/billing.
	Origin string
	Ended  bool
	// Term is the key term that a batch token is sealed under, 0 for other callers.
	Term uint32
	// Entity is nil without one.
	Entity *Entity
	// Creators are the identities that could have a copy of the caller's credential: its
	// creator, preceded by the creators of that caller's credential.
	Creators []string
	// Approved is the request that is running with an approval, or nil.
	Approved *policy.Question
	// Maker is the nearest of the parents in a namespace above, nil without one. Tokens inherit no
	// entity from there, so that of the maker ends and disables them.
	Maker *Caller
	// Reads are the further records that the caller was worked out from, such as a token's role.
	Reads state.Reads
	// Revocations is the View.Revocations by which Ended was worked out, or 0 if it played no part.
	Revocations uint64
}

// Display is what people call the caller, "" without one.
func (c *Caller) Display() string {
	if c == nil {
		return ""
	}
	return c.Name
}

// Home continues a transaction in the namespace of the caller, where the records on them are.
func (c *Caller) Home(tx *state.Tx) *state.Tx {
	v, _ := tx.View.In(c.Namespace)
	return tx.In(v)
}

// Guard makes a write depend on the caller, and on all that decides what they may do.
func (c *Caller) Guard(tx *state.Tx) {
	tx.GuardRights()
	if c.Record != "" {
		tx.Guard(c.Record)
	}
	for _, parent := range c.Parents {
		in, record := Parent(tx.View, parent)
		if tx.In(in).Guard(record); record != parent {
			tx.In(in).GuardRights()
		}
	}
	c.Entity.guard(tx)
	for maker := c.Maker; maker != nil; maker = maker.Maker {
		maker.Entity.guard(maker.Home(tx))
	}
	tx.Need(c.Reads)
}

// Stands reports whether the caller's record and all that it depends on are there and have not
// expired.
func (c *Caller) Stands(v *state.View, now time.Time) bool {
	c.DependOnExpiry(v)
	if c.Ended || c.Record != "" && !Lives(v.Index(c.Record), now) || c.Token.GetExpires() != 0 && c.Token.Expires <= now.Unix() {
		return false
	}
	return Stand(v, c.Parents, now)
}

// DependOnExpiry tells a tracked view when the caller's token and policy rules expire.
func (c *Caller) DependOnExpiry(v *state.View) {
	if v.Tracked() {
		v.DependOnTime(time.Unix(c.Token.GetExpires(), 0))
		for _, t := range c.ACL.Expirations() {
			v.DependOnTime(t)
		}
	}
}

// IsDisabled reports whether the caller's entity is disabled, or that of a maker.
func (c *Caller) IsDisabled() bool {
	return c != nil && (c.Entity != nil && c.Entity.Disabled || c.Maker.IsDisabled())
}

// Has reports whether the caller has capabilities on a path in any mount. It ignores a rule's
// limits on the input and the response, which apply to the request itself. A capability that
// requires approval is available only to the approved request.
func (c *Caller) Has(capability policy.Capability, path string, now time.Time) bool {
	return c.ACL.Capabilities(path, now)&capability == capability &&
		!c.ACL.NeedsApproval(&policy.Question{Path: path, Capability: capability, Now: now}, c.Approved)
}

// May is Has for a path in a built-in mount, with the limits of imported policies.
func (c *Caller) May(capability policy.Capability, path string, now time.Time) bool {
	return c.Has(capability, path, now) && !c.LimitedToVault(capability, path, now)
}

// LimitedToVault reports whether only an imported wildcard grants a path below sys/ that Vault
// lacks. The path can begin with namespaces, which are never called "sys".
func (c *Caller) LimitedToVault(capability policy.Capability, path string, now time.Time) bool {
	if !c.ACL.HasImported() {
		return false
	}
	_, inside, _ := strings.Cut("/"+path, "/sys/")
	q := policy.Question{Path: path, Capability: capability, Now: now, Added: AddedSegment("sys", inside)}
	return q.Added != "" && c.ACL.LimitedToVault(&q)
}

// Lives reports whether a record is there and counts.
func Lives(x *engine.Index, now time.Time) bool {
	return x != nil && !x.Gone && (x.Expires == 0 || x.Expires > now.Unix())
}

// Stand reports whether all of a token's parents live.
func Stand(v *state.View, parents []string, now time.Time) bool {
	for _, path := range parents {
		in, record := Parent(v, path)
		x := in.Index(record)
		if x != nil && x.Gone || inject.Off("token-parents") {
			return true // it has let its tokens go
		}
		if !Lives(x, now) {
			return false
		}
	}
	return true
}

// Sees tells of which environments a list shows more than names. Nil means of all.
func (c *Caller) Sees(path string, names policy.Capability, now time.Time) func(environment string) bool {
	if !c.ACL.Pinned(&policy.Question{Path: path, Capability: names, Now: now}) {
		return nil
	}
	known := map[string]bool{}
	return func(environment string) bool {
		seen, ok := known[environment]
		if !ok {
			seen = c.ACL.Capabilities(path, now, environment)&names != 0
			known[environment] = seen
		}
		return seen
	}
}

// IsRoot reports whether everything is permitted.
func (c *Caller) IsRoot() bool {
	return c.ACL.Decide(&policy.Question{Capability: policy.Read}).Reason == policy.IsRoot
}

// ExplainLoss says why a token lacks the policy that would allow a request, or returns "".
func (c *Caller) ExplainLoss(q *policy.Question) string {
	switch name := c.ACL.Lost(q); {
	case slices.Contains(c.Withdrawn, name):
		return "the policy " + name + " was removed from the token's role or user"
	case slices.Contains(c.ExcludedRoles(), name):
		return "a token with named policies does not have its creator's team role " + name + ", so create it without naming policies, or use a service token"
	}
	return ""
}

// Sorted returns a list in order and without repetitions.
func Sorted(list []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(list)))
}

// CertificatesPrefix begins the records of client certificates.
const CertificatesPrefix = "core/certificates/"

// IsCertificate reports whether a caller's record is a certificate, and no token.
func IsCertificate(record string) bool { return strings.HasPrefix(record, CertificatesPrefix) }

// FirstSerial is the serial number of the certificate that another one renews, or else its own. A
// renewal is what a holder issues under their own name: whoever else takes the name is another.
func FirstSerial(record string, x *engine.Index) string {
	if x != nil && CertificateIndexOf(x).FirstSerial != "" {
		return CertificateIndexOf(x).FirstSerial
	}
	serial, _, _ := strings.Cut(strings.TrimPrefix(record, CertificatesPrefix), "/")
	return serial
}

// ErrDisabled refuses whose entity is disabled.
var ErrDisabled = fault.New(fault.Denied, "the entity of this identity is disabled; an operator can enable it again")

// Entity is what the rights of a caller depend on of the entity that it is. It is shared by callers
// and never changes.
type Entity struct {
	ID       string
	Disabled bool
	// Merged are the ids of the entities that have become a part of it.
	Merged []string
	// Policies are those of the entity and its groups, except for the Excluded ones: the team roles
	// that the caller's token does not have. They still restrict it.
	Policies, Excluded []string
	// Subject is what templates can say of it.
	Subject *policy.Subject
	// Records are those that it was worked out from. Groups are marked by themselves.
	Records []Seen
}

// Seen is a record as it was at a revision, 0 when there was none.
type Seen struct {
	Path     string
	Revision uint64
}

// Stands reports whether the entity is what it was.
func (e *Entity) Stands(v *state.View) bool {
	return e == nil || !slices.ContainsFunc(e.Records, func(s Seen) bool { return v.RevisionOf(s.Path) != s.Revision })
}

// guard makes a write depend on the entity.
func (e *Entity) guard(tx *state.Tx) {
	if e != nil {
		for _, s := range e.Records {
			tx.Guard(s.Path)
		}
	}
}

// IdentityPolicies are those that come from the caller's entity and its groups.
func (c *Caller) IdentityPolicies() []string {
	if c.Entity == nil {
		return nil
	}
	return c.Entity.Policies
}

// ExcludedRoles are the team roles of the caller's entity that the caller does not have.
func (c *Caller) ExcludedRoles() []string {
	if c.Entity == nil {
		return nil
	}
	return c.Entity.Excluded
}

// AllPolicies are the names of the caller's own policies and of those that come from their entity
// and groups.
func (c *Caller) AllPolicies() []string {
	return Sorted(slices.Concat(c.IdentityPolicies(), c.Policies))
}

// Lower returns names of policies as they are stored: case says nothing in them.
func Lower(names []string) []string {
	all := make([]string, len(names))
	for i, name := range names {
		all[i] = strings.ToLower(name)
	}
	return all
}

// ErrAnonymous refuses who shows nothing.
var ErrAnonymous = fault.New(fault.Unauthenticated, "this request requires a client certificate or a token; see 'conclave login'")

// Origin is the part of an address that its holder cannot choose at will: of IPv6 that is the
// network.
func Origin(remote string) string {
	at, err := netip.ParseAddrPort(remote)
	if err != nil {
		return remote
	}
	ip := at.Addr().Unmap()
	if ip.Is6() {
		network, _ := ip.Prefix(64)
		return network.String()
	}
	return ip.String()
}
