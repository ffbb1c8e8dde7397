package breakglass

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/wrapping"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/reach"
)

// The kinds of targets.
const (
	kindNode        = "node"
	kindKeyTerm     = "key-term"
	kindAuthority   = "authority"
	kindRootKey     = "root-key"
	kindWebhook     = "webhook"
	kindPolicy      = "rotation-policy"
	kindSchedule    = "rotation-schedule"
	kindProof       = "rotation-proof"
	kindSync        = "sync"
	kindLease       = "lease"
	kindIssuer      = "issuer"
	kindIssued      = "issued-certificate"
	kindUnstored    = "unstored-certificates"
	kindUnexpired   = "unexpired-credential"
	kindRequester   = "acme-credential"
	kindWrapped     = "wrapped-answer"
	kindSecretID    = "secret-id"
	kindEnrollment  = "enrollment-token"
	kindToken       = "token"
	kindCertificate = "certificate"
	kindEntity      = "entity"
	kindRole        = "role"
	kindMount       = "mount"
	kindStatic      = "static-credential"
	kindSecret      = "secret"
	kindCopy        = copies.Kind
	kindCache       = "cache"
)

// kinds are in the order in which an order gets to them. Accounts outside come early: the cut-off
// does not reach them.
var kinds = []string{
	kindNode, kindKeyTerm, kindAuthority, kindRootKey, kindWebhook, kindPolicy, kindSchedule, kindProof, kindSync,
	kindRequester, kindIssuer, kindIssued, kindUnstored, kindLease, kindUnexpired, kindWrapped, kindSecretID, kindEnrollment, kindToken, kindCertificate, kindEntity, kindRole, kindMount, kindStatic, kindSecret,
	kindCopy, kindCache,
}

type target = peerv1.TargetPage_Target

func isSecret(t *target) bool { return t.Shown.Kind == kindSecret || t.Shown.Kind == kindStatic }

func keyOf(t *target) state.Key { return state.Key{Namespace: t.Namespace, Path: t.Record} }

// space is an open namespace.
type space struct {
	*state.View
	path   string
	mounts map[string]*mount.Mount
	// secrets is nil until they are searched.
	secrets *secretSearch
}

// search finds what a scope has in one state. It needs the keys.
type search struct {
	*Store
	root    *state.View
	now     time.Time
	table   *cutoff.Table
	scope   *cutoff.Scope
	actions []string
	spaces  []*space
	// byID has the spaces by the IDs of their namespaces.
	byID map[string]*space
	// listed is how many items each exclusion names.
	listed  int
	forRule bool

	targets  []*target
	earlier  []earlierCopy
	excluded map[string]*excluded
	// withOtherFields are the paths of the secrets that the order replaces only in part.
	withOtherFields []string
	// rotatesKeys and rotatesPasswords say what the static credentials among the targets are.
	rotatesKeys, rotatesPasswords bool
	// selected has the selected tokens and certificates, and false for the parents that are not.
	selected map[state.Key]bool
	who      *whoRecords
	// ids are those by which the records of readers and wrapped answers know the selected callers.
	ids map[string]bool
	// creators are their names in the lineages of other credentials.
	creators map[string]bool
	// reaches has what they hold and have created.
	reaches map[*space]*reach.Reach
	// createdTargets are what they have created, and created has the records of those. They count
	// toward neither the bound nor the approval rules, or an intruder could block the order.
	createdTargets []*target
	created        map[state.Key]bool
	// rights are the ACLs of the selected callers, with the namespace that each speaks of.
	rights   map[*policy.ACL]*space
	entities map[string]*access.Entity
	// receivers are the selected callers with whom a secret can be shared.
	receivers []*access.Caller
	// read has the secrets that selected callers have read, and doubts says of others why that is
	// not certain. Gaps are those in the record of readers that are listed.
	read   map[state.Key]bool
	doubts map[state.Key]string
	gaps   map[string]bool
	// taken has the IDs of the tokens that takeLogin has seen, and of the entities that it has
	// added.
	taken map[string]bool
	// labels are those of the credentials that match the terms about secrets.
	labels map[engine.Labels]bool
	// unstored are the certificates of the audit logs, and matchedTerms the terms about
	// certificates that a target matches.
	unstored     map[state.Key]*unstored
	matchedTerms map[string]bool
	// mayHitUnstored has the key of the target of kindUnstored for each mount that could have one.
	mayHitUnstored []state.Key
	// spared has the paths of the ACME accounts that stay valid, by their IDs. Renewing are those
	// that hold a target.
	spared   map[string]string
	renewing map[string]bool
	// hasLogins says that a selected token came from a login.
	hasLogins bool
	// outlets are the targets to suspend, and recipients counts the secrets that each other webhook
	// would get.
	outlets    map[state.Key]bool
	recipients map[state.Key]uint32
	// copies are the records of the copies of targets.
	copies map[state.Key]bool
	// cacheWarnings can have duplicates.
	cacheWarnings []string
}

// inquiry is what a search is for.
type inquiry struct {
	scope   *peerv1.Scope
	actions []string
	listed  int
	// forRule says that the scope is that of an approval rule, which also covers CA certificates.
	forRule bool
	// behind are the nodes that have not reported their latest readers.
	behind []string
	// unstored is nil if the audit logs were not searched.
	unstored map[state.Key]*unstored
}

// inquire prepares a search. It waits for other nodes, so the caller must not hold the keys.
func (s *Store) inquire(ctx context.Context, scope *peerv1.Scope, actions []string, listed int) inquiry {
	q := inquiry{scope: scope, actions: actions, listed: listed}
	if selector := cutoff.NewScope(scope); needsReads(selector, actions) || endsCallers(selector, actions) && s.hasTokenRoles() {
		q.behind = s.Readers.Flush(ctx)
	}
	return q
}

// usualActions hit all that a selector matches.
var usualActions = []string{order.Revoke, order.Disable, order.Rotate}

// newSearch returns a search that knows the namespaces, and the readers that the scope selects.
func (s *Store) newSearch(root *state.View, q inquiry) (f *search, err error) {
	f = &search{
		Store: s, root: root, now: s.Host.Node().Now(), scope: cutoff.NewScope(proto.CloneOf(q.scope)), actions: q.actions, listed: q.listed, forRule: q.forRule,
		byID: map[string]*space{}, excluded: map[string]*excluded{}, selected: map[state.Key]bool{}, ids: map[string]bool{}, creators: map[string]bool{},
		rights: map[*policy.ACL]*space{}, entities: map[string]*access.Entity{}, read: map[state.Key]bool{}, doubts: map[state.Key]string{},
		gaps: map[string]bool{}, taken: map[string]bool{}, outlets: map[state.Key]bool{}, recipients: map[state.Key]uint32{},
		labels: map[engine.Labels]bool{}, unstored: q.unstored, matchedTerms: map[string]bool{},
		reaches: map[*space]*reach.Reach{}, created: map[state.Key]bool{},
		spared: map[string]string{}, renewing: map[string]bool{}, copies: map[state.Key]bool{}, who: newWhoRecords(),
	}
	if f.table, err = cutoff.Load(root.Begin(false)); err != nil {
		return nil, err
	}
	return f, cmp.Or(f.enter(root, ""), f.findReaders())
}

func (s *Store) search(ctx context.Context, root *state.View, q inquiry) (*search, error) {
	f, err := s.newSearch(root, q)
	if err != nil {
		return nil, err
	}
	for _, node := range q.behind {
		f.omit(whyReaders, f.spaces[0], kindNode, node, "the node has not reported its latest reads")
	}
	steps := []func(*space) error{f.findCredentials, f.findEnrollmentTokens, f.findEntities, f.findRoles, f.findFormerCreators, f.findCreated, f.findReads, f.findWrites, f.findOutlets, f.findSchedules, f.findSyncs, f.findRequesters, f.findIssued, f.findLeases, f.findSessions, f.findWrapped, f.findSecrets, f.findCaches, f.findRest}
	if q.scope.Node != "" {
		f.addNode()
		steps = []func(*space) error{f.findIssued, f.findLeases, f.findSecrets, f.findCaches, f.findRest}
	}
	for _, step := range steps {
		for _, in := range f.spaces {
			if err := cmp.Or(step(in), ctx.Err()); err != nil {
				return nil, err
			}
		}
	}
	slices.SortStableFunc(f.targets, func(a, b *target) int { return compareKinds(a.Shown.Kind, b.Shown.Kind) })
	return f, nil
}

func compareKinds(a, b string) int { return slices.Index(kinds, a) - slices.Index(kinds, b) }

func (f *search) has(actions ...string) bool {
	return slices.ContainsFunc(actions, func(a string) bool { return slices.Contains(f.actions, a) })
}

// spaceOf returns nil unless the namespace is open.
func (f *search) spaceOf(id string) *space { return f.byID[id] }

// pathOf is how users write a record of a mount.
func (f *search) pathOf(in *space, record string) string {
	prefix, name := splitRecord(record)
	return f.Mounts.PathOf(in.View, prefix) + "/" + name
}

// enter adds a namespace and those in it.
func (f *search) enter(v *state.View, at string) error {
	table, err := f.Mounts.Table(v)
	if err != nil {
		return err
	}
	in := &space{View: v, path: at, mounts: table.ByPath}
	f.spaces, f.byID[v.Namespace()] = append(f.spaces, in), in
	for record := range v.Scan(state.NamespacesPrefix, "") {
		r, err := state.Read(v.Begin(false), record, new(peerv1.NamespaceRecord))
		if err != nil {
			return err
		}
		name := path.Join(at, path.Base(record))
		if inner, open := v.In(r.Id); open {
			if err := f.enter(inner, name); err != nil {
				return err
			}
		} else if f.scope.Covers(v) || slices.Contains(f.scope.Namespaces(), r.Id) {
			f.omit(whySealed, f.spaces[0], "namespace", name, "")
		}
	}
	return nil
}

func newTarget(in *space, kind, record, id, name string) *target {
	return &target{
		Namespace: in.Namespace(), Record: record,
		Shown: &conclavev1.OrderTarget{Kind: kind, Namespace: in.path, Id: id, Name: name, Status: order.Planned},
	}
}

func (f *search) add(in *space, kind, record, id, name string) *target {
	t := newTarget(in, kind, record, id, name)
	f.targets = append(f.targets, t)
	return t
}

// splitRecord returns the prefix of a record's mount, and its path there.
func splitRecord(record string) (prefix, inside string) {
	i := strings.IndexByte(record, '/') + 1
	return record[:i], record[i:]
}

func (f *search) findWrapped(in *space) error {
	if !f.has(order.Revoke, order.Disable, order.Quarantine) {
		return nil
	}
	for record, x := range in.Scan(state.WrappedPrefix, "") {
		wrapped := wrapping.IndexOf(x)
		hit := f.ids[wrapped.Payer] || slices.ContainsFunc(wrapped.Creators, func(id string) bool { return f.ids[id] }) ||
			f.scope.HasCaller(f.root, &cutoff.Who{Namespace: in.Namespace(), Origin: wrapped.Origin})
		if !access.Lives(x, f.now) || !hit && (f.scope.NamesCallers() || f.scope.Whole()) {
			continue
		}
		r, err := state.Read(in.Begin(false), record, new(peerv1.WrappedRecord))
		if err != nil {
			return err
		}
		whatever := hit && (f.has(order.Revoke, order.Disable) || !f.scope.NamesSecrets())
		if t := f.Mounts.Watched(in.View, engine.Read, r.Path); whatever || t != nil && f.scope.HasAny(t.AppendSubjects(nil, in.View)) {
			f.add(in, kindWrapped, record, r.Accessor, r.Path)
		}
	}
	return nil
}
