package inventory

import (
	"context"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Viewer is a caller in a namespace.
type Viewer struct {
	acl *policy.ACL
	// from is the path from the caller's namespace to this one.
	from string
	now  time.Time
}

// ViewerOf returns the caller of a request, in the namespace of the request.
func ViewerOf(ctx context.Context, now time.Time) *Viewer {
	return &Viewer{access.CallerOf(ctx).ACL, access.CalledBy(ctx).From, now}
}

// permission returns the path and capability that let a caller see an entry.
func (src source) permission(name string) (string, policy.Capability) {
	if src.leases {
		return sysPath + "/leases/lookup/" + src.path + "/" + name[:max(strings.LastIndexByte(name, '/'), 0)], policy.List | policy.Sudo
	}
	p := src.Describes(name)
	capability := access.CapabilityOf(p.Verb)
	if p.Sudo {
		capability |= policy.Sudo
	}
	return strings.TrimSuffix(src.path+"/"+p.Path, "/"), capability
}

// Sees reports whether the caller may see an item, and names the permission that decides it.
func (w *Viewer) Sees(item *Item) (allowed bool, capability policy.Capability, path string) {
	path, capability = item.source.permission(item.Name)
	return w.allows(path, capability, item.Exact.Environment), capability, path
}

// Changes reports whether the caller may give an item a new value, and names the path that decides
// it. A caller who may write only some fields or values may not have it replaced by another one.
func (w *Viewer) Changes(item *Item) (allowed bool, path string) {
	if item.Leased || item.source.Changes == nil {
		return false, item.Path
	}
	path = item.source.path + "/" + item.source.Changes(item.Name)
	return w.allows(path, policy.Update, item.Exact.Environment), path
}

func (w *Viewer) allows(path string, capability policy.Capability, environment string) bool {
	q := policy.Question{Path: w.from + path, Capability: capability, Now: w.now, Environments: []string{environment}}
	if capability == policy.Update {
		q.Parameters = policy.Setting("", "data")
	}
	if inside, ok := strings.CutPrefix(path, sysPath+"/"); ok && w.acl.HasImported() {
		q.Added = access.AddedSegment(sysPath, inside)
	}
	return w.acl.Decide(&q).Allowed
}

// finds is allows for a caller who has not named the credential. In Vault, a wildcard with read
// disclosed no names without list.
func (w *Viewer) finds(path string, capability policy.Capability, environment string) bool {
	if allowed := w.allows(path, capability, environment); !allowed || capability != policy.Read || !w.acl.HasImported() {
		return allowed
	}
	q := policy.Question{Path: w.from + path, Capability: capability, Now: w.now, Environments: []string{environment}}
	directory := path[:max(strings.LastIndexByte(path, '/'), 0)]
	return w.allows(directory, policy.List, environment) || !w.acl.LimitedToVault(&q) || w.acl.Decide(&q).Rule == q.Path
}

// reaches reports whether the caller has any capability below a path.
func (w *Viewer) reaches(path string) bool { return w == nil || w.acl.Reaches(w.from+path, w.now) }

// seesName is Sees before the entry is read.
func (w *Viewer) seesName(v *state.View, src source, name string) bool {
	if w == nil {
		return true
	}
	var labels engine.Labels
	if !src.leases && src.Labels != nil && src.pinnable() {
		labels, _ = src.Labels(v.Begin(false).Below(src.prefix()), name) // without them, no pinned policy applies
	}
	path, capability := src.permission(name)
	return w.finds(path, capability, labels.Environment)
}

// Placeholder returns the item that a credential at a path would have, without an entry. It lets a
// route authorize its caller before it says that there is no credential.
func (s *Store) Placeholder(v *state.View, path string) *Item {
	item := &Item{Path: path, Name: path, source: source{Credentials: unknown}}
	if m, name := s.mounts.Of(v, path); m != nil && name != "" {
		if all := sourcesOf(m, strings.TrimSuffix(path, "/"+name)); len(all) > 0 && !all[0].leases {
			item.Name, item.source = name, all[0]
			return item
		}
	}
	item.source.path, item.Name, _ = strings.Cut(path, "/")
	return item
}

var unknown = &engine.Credentials{
	Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
	Changes:   func(name string) string { return name },
}

// in returns the caller in a namespace of a listing.
func (w *Viewer) in(space Space) *Viewer {
	if w == nil {
		return nil
	}
	return &Viewer{w.acl, w.from + space.Prefix, w.now}
}
