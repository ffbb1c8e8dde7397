package quota

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A request is charged once it is known who calls, before any engine runs. In the namespace of the
// request and in each above it, the quota with the longest path counts, so that nobody can free
// themselves of a limit that was set above them.
const (
	Path      = "core/quotas"
	maxQuotas = 200
	// maxTokens is how many tokens a namespace holds when nothing else is said. They take some 3
	// GB.
	maxTokens = 2_000_000
	// What an entity and a namespace hold in cubbyholes and wrapped answers when nothing else is
	// said. Each node has it in memory.
	maxEntityBytes    = 64 << 20
	maxNamespaceBytes = 256 << 20
)

// usualQuota holds in the root namespace until an operator writes another of its name. It leaves
// room for a minute's burst of the busiest honest callers.
func usualQuota() *conclavev1.RateLimitQuota {
	return &conclavev1.RateLimitQuota{Name: "default", Rate: 600_000, SecondaryRate: 60_000, Interval: 60, GroupBy: byEntityOrAddress}
}

// Whom a quota counts together, by Vault's names.
const (
	byAddress         = "ip"
	byNobody          = "none"
	byEntity          = "entity_then_none"
	byEntityOrAddress = "entity_then_ip"
)

// Store finds and changes quotas, and charges requests to them. Make it with New.
type Store struct {
	host    domain.Host
	tokens  *token.Store
	node    string
	quotas  state.Cache[state.Key, engine.Revision, *limits]
	meter   Meter
	pool    Pool
	talkers Talkers
	recent  Recent
	// CountLeases returns how many leases there are below a path of a namespace. Their domain sets
	// it.
	CountLeases func(v *state.View, path string) uint64
}

// New returns the store of a node.
func New(host domain.Host, tokens *token.Store, node string) *Store {
	return &Store{host: host, tokens: tokens, node: node}
}

// Forget drops who has called lately, as a sealed node does.
func (s *Store) Forget() {
	s.talkers.Drain(0)
	s.recent.Forget()
}

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreWithCluster, Path),
	engine.Declare(engine.RestoreNever, heldPrefix+"*"),
)

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Run: s.Run, Records: recordKinds, Sys: engine.Administering(impact.Either, s.routes()...), Keep: s.quotas.Keep, Answer: s.answer}
}

// limits are the rate limits of a namespace, ready to be found by path.
type limits struct {
	byPath map[string]*rule
}

type rule struct {
	Name, Group string
	Known       Limit
	Anonymous   Limit
}

func newRule(q *conclavev1.RateLimitQuota) *rule {
	interval := float64(max(q.Interval, 1))
	of := func(rate float64) Limit {
		return Limit{Rate: rate / interval, Burst: max(rate, 1), Block: time.Duration(q.BlockInterval) * time.Second}
	}
	l := &rule{Name: q.Name, Group: q.GroupBy, Known: of(q.Rate), Anonymous: of(q.Rate)}
	if q.SecondaryRate > 0 && q.GroupBy != byAddress && q.GroupBy != byNobody {
		l.Anonymous = of(q.SecondaryRate)
	}
	return l
}

func (s *Store) rules(v *state.View) (*limits, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.RevisionOf(Path)}
	if l, ok := s.quotas.Get(v.Key(Path), at); ok {
		return l, nil
	}
	table, err := quotaTable(v.Begin(false))
	if err != nil {
		return nil, err
	}
	l := &limits{byPath: map[string]*rule{}}
	for _, q := range table.RateLimits {
		// The first release has stored paths with a star, for which another quota may be there.
		if path := quotaPath(q.Path); path == q.Path || l.byPath[path] == nil {
			l.byPath[path] = newRule(q)
		}
	}
	s.quotas.Put(v.Key(Path), at, l)
	return l, nil
}

// quotaTable reads the quotas of a namespace, with the usual one unless there is another of its
// name or for all paths.
func quotaTable(tx *state.Tx) (*peerv1.QuotaTable, error) {
	table, err := state.Read(tx, Path, new(peerv1.QuotaTable))
	if err != nil || tx.View.Namespace() != "" {
		return table, err
	}
	usual := usualQuota()
	if !slices.ContainsFunc(table.RateLimits, func(q *conclavev1.RateLimitQuota) bool { return q.Name == usual.Name || quotaPath(q.Path) == "" }) {
		table.RateLimits = append([]*conclavev1.RateLimitQuota{usual}, table.RateLimits...)
	}
	return table, nil
}

func (l *limits) none() bool { return len(l.byPath) == 0 }

// of returns the limit with the longest path that a path lies in, nil without one. The path is that
// of the request as the namespace sees it.
func (l *limits) of(from, path string) *rule {
	if _, all := l.byPath[""]; len(l.byPath) == 0 || all && len(l.byPath) == 1 {
		return l.byPath[""]
	}
	for path = from + path; ; {
		if found := l.byPath[path]; found != nil || path == "" {
			return found
		}
		path = path[:max(strings.LastIndexByte(path, '/'), 0)]
	}
}

// bounds are the limits for what the namespaces of the cluster hold.
func bounds(tx *state.Tx) (*conclavev1.QuotaConfig, error) {
	table, err := quotaTable(tx.Root().Begin(false))
	if err != nil {
		return nil, err
	}
	set := table.Config
	return &conclavev1.QuotaConfig{
		MaxTokens:         cmp.Or(set.GetMaxTokens(), maxTokens),
		MaxEntityBytes:    cmp.Or(set.GetMaxEntityBytes(), maxEntityBytes),
		MaxNamespaceBytes: cmp.Or(set.GetMaxNamespaceBytes(), maxNamespaceBytes),
	}, nil
}

// CheckTokenCount bounds how many tokens a namespace holds.
func CheckTokenCount(tx *state.Tx) error {
	most, err := bounds(tx)
	if err != nil {
		return err
	}
	if tx.View.Reaches(token.Prefix, most.MaxTokens) {
		return fault.New(fault.Exhausted, "the namespace has reached its token limit; revoke tokens, shorten their TTL, or raise max_tokens at sys/quotas/config")
	}
	return nil
}

const (
	// heldPrefix has a record for each owner who holds much and has lately stored more. It changes
	// with each write, so that of two at the same time the second counts the first.
	heldPrefix = "core/held/"
	// uncounted is more than can be on its way at the same time. As long as there is room for it,
	// writers need not wait for each other.
	uncounted = 32 << 20
)

// Hold buffers a record of a cubbyhole or a wrapped answer, if there is room for it. What is there
// is counted by each unsealed node as it follows the state, so this takes no longer when it is
// much.
func Hold(tx *state.Tx, now time.Time, owner, path string, r *engine.Record) error {
	most, err := bounds(tx)
	if err != nil {
		return err
	}
	more := tx.View.Growth(path, r)
	own, within := tx.View.Held(owner)
	own, within = own+more, within+more
	switch {
	case more > 0 && uint64(own) > most.MaxEntityBytes:
		return fault.New(fault.Exhausted, "one caller's cubbyholes and wrapped responses are limited to %s: delete some, unwrap them or let them expire, or raise max_entity_bytes at sys/quotas/config",
			humanize.IBytes(most.MaxEntityBytes))
	case more > 0 && uint64(within) > most.MaxNamespaceBytes:
		return fault.New(fault.Exhausted, "the namespace's cubbyholes and wrapped responses are limited to %s: delete some, unwrap them or let them expire, or raise max_namespace_bytes at sys/quotas/config",
			humanize.IBytes(most.MaxNamespaceBytes))
	}
	if uint64(max(own, 0))+uncounted > most.MaxEntityBytes {
		tx.Guard(heldPrefix + owner)
		tx.Put(heldPrefix+owner, &engine.Record{Index: engine.Index{Expires: now.Add(time.Minute).Unix()}})
	}
	r.Index.Owner = owner
	tx.Put(path, r)
	return nil
}

// quotaShape adds what Vault says of every rate limit.
var quotaShape = engine.Changed(func(fields map[string]any) {
	fields["type"], fields["role"], fields["inheritable"] = "rate-limit", "", true
}, quotaSchema)

// quotaConfigShape says of Vault's settings what holds here: every refusal is on record, and no
// path is exempt.
var quotaConfigShape = engine.Changed(func(fields map[string]any) {
	fields["enable_rate_limit_audit_logging"], fields["enable_rate_limit_response_headers"], fields["rate_limit_exempt_paths"] = true, false, []string{}
}, quotaConfigSchema)

func (s *Store) routes() []engine.Route {
	own := []engine.Route{
		engine.Handle(engine.Read, "quotas/config", "read the storage limits for namespaces and callers", s.readQuotaConfig).Shaped(quotaConfigShape),
		engine.Handle(engine.Write, "quotas/config", "set the storage limits for namespaces and callers", s.writeQuotaConfig),
	}
	own = append(own, engine.Handle(engine.Read, "quotas/top", "list the callers with the highest request rates", s.readTop).ByLeader())
	for i := range own {
		own[i].RootNamespace = true
	}
	all := append(own,
		engine.Handle(engine.List, "quotas/rate-limit", "list rate limits", s.listQuotas),
		engine.Handle(engine.Read, "quotas/rate-limit/*", "read a rate limit", s.readQuota).Shaped(quotaShape),
		engine.Handle(engine.Write, "quotas/rate-limit/*", "write a rate limit", s.writeQuota).Accepts(schema.Omitting("name")),
		engine.Handle(engine.Delete, "quotas/rate-limit/*", "delete a rate limit", s.deleteQuota),
	)
	all = append(all, s.leaseRoutes()...)
	for i := range all {
		all[i].Unmetered = true
	}
	return all
}

func (s *Store) readQuotaConfig(_ context.Context, call *engine.Call, _ *conclavev1.QuotaRequest) (*conclavev1.QuotaConfig, error) {
	return bounds(state.Whole(call.Tx))
}

func (s *Store) writeQuotaConfig(_ context.Context, call *engine.Call, in *conclavev1.QuotaConfig) (*conclavev1.QuotaEmpty, error) {
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, Path, new(peerv1.QuotaTable))
	if err != nil {
		return nil, err
	}
	if table.Config == nil {
		table.Config = new(conclavev1.QuotaConfig)
	}
	engine.Update(table.Config, in)
	return new(conclavev1.QuotaEmpty), state.Write(tx, Path, table, 0)
}

func (s *Store) listQuotas(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	table, err := quotaTable(state.Whole(call.Tx))
	var names []string
	for _, q := range table.RateLimits {
		names = append(names, q.Name)
	}
	return engine.PageOfNames(in, names), err
}

var errNoQuota = fault.New(fault.NotFound, "there is no such quota; see 'conclave list sys/quotas/rate-limit'")

func findQuota(table *peerv1.QuotaTable, name string) int {
	return slices.IndexFunc(table.RateLimits, func(q *conclavev1.RateLimitQuota) bool { return q.Name == name })
}

func (s *Store) readQuota(_ context.Context, call *engine.Call, _ *conclavev1.QuotaRequest) (*conclavev1.RateLimitQuota, error) {
	table, err := quotaTable(state.Whole(call.Tx))
	if err != nil {
		return nil, err
	}
	if i := findQuota(table, call.Path); i >= 0 {
		q := table.RateLimits[i]
		q.Path = shownPath(call, table, rateLimits, q.Path)
		if call.VaultAPI {
			q.Interval = max(q.Interval, 1)
		}
		return q, nil
	}
	return nil, errNoQuota
}

func (s *Store) writeQuota(_ context.Context, call *engine.Call, in *conclavev1.RateLimitQuota) (*conclavev1.QuotaEmpty, error) {
	written := in.Path
	in.Name, in.Path = call.Path, quotaPath(in.Path)
	if in.GroupBy == "" {
		in.GroupBy = byEntityOrAddress
	}
	if err := checkQuota(in); err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, Path, new(peerv1.QuotaTable))
	if err != nil {
		return nil, err
	}
	if i := findQuota(table, in.Name); i >= 0 {
		table.RateLimits = slices.Delete(table.RateLimits, i, i+1)
	}
	if len(table.RateLimits) >= maxQuotas {
		return nil, fault.New(fault.Exhausted, "a namespace can have at most %d quotas", maxQuotas)
	}
	for _, q := range table.RateLimits {
		if quotaPath(q.Path) == in.Path {
			return nil, fault.New(fault.AlreadyExists, "the quota %s already applies to this path", q.Name)
		}
	}
	table.RateLimits = append(table.RateLimits, in)
	notePath(call, table, rateLimits, written)
	return new(conclavev1.QuotaEmpty), state.Write(tx, Path, table, 0)
}

func checkQuota(q *conclavev1.RateLimitQuota) error {
	if err := engine.CheckName("the name of a quota", q.Name); err != nil {
		return err
	}
	if q.Path != "" {
		if err := engine.CheckPath(q.Path); err != nil {
			return err
		}
	}
	switch {
	case strings.Contains(q.Path, "*") || slices.Contains(strings.Split(q.Path, "/"), "+"):
		return fault.New(fault.Invalid, `a quota path covers everything below it; "*" is allowed only as the last segment, and "+" is not supported`)
	case !(q.Rate > 0 && q.Rate <= 1e12) || !(q.SecondaryRate >= 0 && q.SecondaryRate <= 1e12): // NaN is neither
		return fault.New(fault.Invalid, "rate, the number of requests per interval, must be greater than 0")
	case q.Interval > 24*3600 || q.BlockInterval > 24*3600:
		return fault.New(fault.Invalid, "an interval must be at most one day")
	case !slices.Contains([]string{byAddress, byNobody, byEntity, byEntityOrAddress}, q.GroupBy):
		return fault.New(fault.Invalid, "group_by must be entity_then_ip, entity_then_none, ip or none")
	case q.SecondaryRate > 0 && (q.GroupBy == byAddress || q.GroupBy == byNobody):
		return fault.New(fault.Invalid, "secondary_rate requires group_by entity_then_ip or entity_then_none; with %s, rate applies to all callers", q.GroupBy)
	}
	return nil
}

func (s *Store) deleteQuota(_ context.Context, call *engine.Call, _ *conclavev1.QuotaRequest) (*conclavev1.QuotaEmpty, error) {
	tx := state.Whole(call.Tx)
	table, err := state.Read(tx, Path, new(peerv1.QuotaTable))
	if err != nil {
		return nil, err
	}
	i := findQuota(table, call.Path)
	if i < 0 {
		return nil, errNoQuota
	}
	table.RateLimits = slices.Delete(table.RateLimits, i, i+1)
	notePath(call, table, rateLimits, "")
	return new(conclavev1.QuotaEmpty), state.Write(tx, Path, table, 0)
}
