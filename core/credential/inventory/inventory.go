// Package inventory is the one list of credentials: what engines and domains supply through
// engine.Credentials, with the labels of their mounts and the compromised mark. Reports, rotation
// policies and break-glass orders all read it.
//
// It stores only the marks. Overviews read an index in memory, which each node keeps current. Code
// that acts on credentials reads their records instead, with Find and List.
package inventory

import (
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// Store reads the inventory and keeps the marks. Make it with New.
type Store struct {
	// Policies loads those of a namespace. The rotation feature sets it.
	Policies func(*state.View) (Policies, error)
	// Referenced returns what the references of a secret resolve to. Core sets it. The index never
	// calls it, because its rows would then depend on other secrets.
	Referenced func(*state.Tx, time.Time, *Item) ([]engine.Field, error)

	index   index
	host    domain.Host
	mounts  *mount.Router
	intents *intent.Store
	feed    *state.Feed
	domains []*engine.Credentials
}

// New returns a store.
func New(host domain.Host, mounts *mount.Router, intents *intent.Store, feed *state.Feed) *Store {
	return &Store{
		host: host, mounts: mounts, intents: intents, feed: feed,
		index:    index{spaces: map[string]*spaceIndex{}, touched: map[string]int{}},
		Policies: func(*state.View) (Policies, error) { return noPolicies{}, nil },
	}
}

// Include adds the entries of core's domains. It comes before any request.
func (s *Store) Include(domains []domain.Domain) {
	for _, d := range domains {
		if d.Credentials != nil {
			s.domains = append(s.domains, d.Credentials)
		}
	}
}

// Domain has the routes of the inventory, and the upkeep of its index.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{
		Records: engine.Declare(engine.RestoreWithCluster, state.CompromisedPrefix+"*"),
		Sys:     engine.Administering(impact.Neutral, s.routes()...),
		Tidy:    []domain.Search{{Job: "tidy", Every: 2 * time.Second, Find: s.orphansExcept(state.CompromisedPrefix, s.keepsMark), WhileHeld: true}},
		Run:     s.run,
		Keep:    s.index.keep,
		Metrics: prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "conclave_indexed_credentials", Help: "credentials in this node's index for overviews; a mount counts once it is fully indexed",
		}, s.index.size),
	}
}

// The entries of domains have their records below corePrefix, and their paths below sysPath.
const (
	corePrefix = "core/"
	sysPath    = "sys"
)

// Item is a credential in a namespace. Its Labels include the inherited ones.
type Item struct {
	engine.Entry
	// Path is how users write it, and Name the part inside the mount.
	Path, Name string
	// Mount is nil for the entries of domains.
	Mount *mount.Mount
	// Key is the path of its record in the namespace.
	Key string
	// Leased says that Key is a lease, which core/credential/lease revokes.
	Leased bool
	// Own are the labels without inheritance. Exact are those that ACL policies and the rotation
	// policies of earlier releases compare: the class, and the own labels of a versioned secret.
	Own, Exact engine.Labels
	// Compromised is nil unless the present value is marked, at least in part. The index keeps it.
	// For a field or an earlier version, use Values.Status.
	Compromised *conclavev1.CompromiseMark
	// Leaked names the fields that still have a marked value. Responses must not show the names,
	// because reading them requires a permission on the secret.
	Leaked []string

	// partlyReplaced says that only the digests of single values keep the mark.
	partlyReplaced bool
	// fromIndex says that the item lacks its Identity and the details of its mark.
	fromIndex bool
	source    source
}

// ParentPath is the path of the parent, or empty. A domain names a parent in a mount with a leading
// slash.
func (item *Item) ParentPath() string {
	if path, inMount := strings.CutPrefix(item.Parent, "/"); inMount || path == "" {
		return path
	}
	return item.source.path + "/" + item.Parent
}

// Credentials is the contract that the item comes from.
func (s *Store) Credentials(item *Item) *engine.Credentials { return item.source.Credentials }

// source is a mount, the leases of a mount, or a domain.
type source struct {
	*engine.Credentials
	mount *mount.Mount
	// path is that of the mount.
	path   string
	leases bool
}

func (src source) prefix() string {
	if src.mount == nil {
		return corePrefix
	}
	return src.mount.Prefix
}

func (src source) call(tx *state.Tx, now time.Time, name string) *engine.Call {
	call := &engine.Call{Path: name, Now: now, Tx: tx.Below(src.prefix())}
	if src.mount != nil {
		call.Options = src.mount.Options
	}
	return call
}

func (src source) isKV() bool { return src.mount != nil && IsKV(src.mount) }

// IsKV reports whether a mount only stores secrets under names that users choose.
func IsKV(m *mount.Mount) bool {
	return Indexed(m) && slices.Equal(m.Engine.Credentials.Kinds, []string{engine.KindSecret})
}

func (src source) pinnable() bool { return src.mount != nil && Pinnable(src.mount) }

// Pinnable reports whether ACL policies see the environments of a mount's credentials.
func Pinnable(m *mount.Mount) bool {
	return slices.ContainsFunc(m.Engine.Routes, func(r engine.Route) bool { return r.Environments != nil })
}

// sourcesOf returns those of the mount at a path.
func sourcesOf(m *mount.Mount, path string) (all []source) {
	c := m.Engine.Credentials
	if !m.Secrets() || c == nil {
		return nil
	}
	if c.Scan != nil {
		all = append(all, source{Credentials: c, mount: m, path: path})
	}
	if c.Leased != nil {
		all = append(all, source{Credentials: c, mount: m, path: path, leases: true})
	}
	return all
}

func (s *Store) domainSources() (all []source) {
	for _, c := range s.domains {
		all = append(all, source{Credentials: c, path: sysPath})
	}
	return all
}

// get returns nil if there is no such credential, and with an error an item that has only its
// paths.
func (src source) get(tx *state.Tx, now time.Time, name string) (item *Item, err error) {
	item = &Item{Path: src.path + "/" + name, Name: name, Mount: src.mount, Key: src.prefix() + name, Leased: src.leases, source: src}
	var e *engine.Entry
	if src.leases {
		item.Key = mount.Leases + item.Key
		e, err = src.lease(tx, now, name)
	} else {
		e, err = src.Get(src.call(tx, now, name))
	}
	if err != nil {
		return item, err
	}
	if e == nil {
		return nil, nil
	}
	item.Entry, item.Own, item.Exact.Class = *e, e.Labels, e.Class
	if item.Labels = e.Or(e.Inherited); src.mount != nil {
		item.Labels = item.Or(src.mount.Options.Inherited())
	}
	if src.pinnable() {
		item.Exact = e.Labels
	}
	if e.Record != "" {
		item.Key = src.prefix() + e.Record
	}
	if item.Oldest.IsZero() {
		item.Oldest = item.Made
	}
	return item, item.loadMark(tx, now)
}

// Find returns the credential at a path, or nil if there is none.
func (s *Store) Find(tx *state.Tx, now time.Time, path string) (*Item, error) {
	if name, ok := strings.CutPrefix(path, sysPath+"/"); ok {
		return first(s.domainSources(), tx, now, name)
	}
	m, name := s.mounts.Of(tx.View, path)
	if m == nil || name == "" {
		return nil, nil
	}
	return first(sourcesOf(m, strings.TrimSuffix(path, "/"+name)), tx, now, name)
}

// FindKey is Find by Item.Key.
func (s *Store) FindKey(tx *state.Tx, now time.Time, key string) (*Item, error) {
	id, name, _ := strings.Cut(strings.TrimPrefix(key, mount.Leases), "/")
	if id+"/" == corePrefix {
		return first(s.domainSources(), tx, now, name)
	}
	path := s.mounts.PathOf(tx.View, id+"/")
	if path == "" {
		return nil, nil
	}
	return s.Find(tx, now, path+"/"+name)
}

func first(sources []source, tx *state.Tx, now time.Time, name string) (*Item, error) {
	for _, src := range sources {
		if item, err := src.get(tx, now, name); item != nil {
			return item, err
		}
	}
	return nil, nil
}

// Kinds returns the kinds of credentials of all engines and domains, sorted.
func (s *Store) Kinds() (all []string) {
	for _, c := range s.domains {
		all = append(all, c.Kinds...)
	}
	for _, e := range s.mounts.Kinds.Engines {
		if e.Credentials != nil {
			all = append(all, e.Credentials.Kinds...)
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}
