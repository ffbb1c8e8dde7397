package breakglass

import (
	"cmp"
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// right is an ACL with the way from the namespace that it speaks of to the one that is searched.
type right struct {
	acl  *policy.ACL
	from string
}

// readable tells which of many ACLs allow reading a secret. It asks only those that allow anything
// in its folder.
type readable struct {
	view    *state.View
	now     time.Time
	folders map[string][]right
	// areas has, for each KV mount, the API paths below which its secrets are read.
	areas map[*mount.Mount][]string
}

func newReadable(acls map[*policy.ACL]*space, in *space, now time.Time) *readable {
	var all []right
	for acl, home := range acls {
		if in.Inside(home.Namespace()) {
			all = append(all, right{acl, strings.TrimPrefix(in.path[len(home.path):]+"/", "/")})
		}
	}
	return &readable{in.View, now, map[string][]right{".": all}, map[*mount.Mount][]string{}}
}

func (r *readable) in(folder string) []right {
	found, known := r.folders[folder]
	if !known {
		for _, x := range r.in(path.Dir(folder)) {
			if x.acl.Reaches(x.from+folder, r.now) {
				found = append(found, x)
			}
		}
		r.folders[folder] = found
	}
	return found
}

// rulesOut reports whether no ACL allows anything in the directory of a KV secret. That is much
// cheaper than allows. The routes of other engines depend on the name.
func (r *readable) rulesOut(at string, m *mount.Mount, name string) bool {
	if !inventory.IsKV(m) {
		return false
	}
	if r.areas[m] == nil {
		const anyName = "{name}"
		for _, inside := range revealingPaths(r.view, m, anyName) {
			area, _, _ := strings.Cut(inside, anyName)
			r.areas[m] = append(r.areas[m], at+"/"+area)
		}
	}
	directory := name[:strings.LastIndexByte(name, '/')+1]
	return !slices.ContainsFunc(r.areas[m], func(area string) bool { return len(r.in(path.Dir(area+directory))) > 0 })
}

// allowing yields the ACLs that allow reading a secret of the mount at a path.
func (r *readable) allowing(at string, m *mount.Mount, name string) iter.Seq[*policy.ACL] {
	return func(yield func(*policy.ACL) bool) {
		index := cmp.Or(r.view.Index(m.Prefix+name), new(engine.Index))
		for _, inside := range revealingPaths(r.view, m, name) {
			whole := at + "/" + inside
			for _, x := range r.in(path.Dir(whole)) {
				if x.acl.Capabilities(x.from+whole, r.now, index.Environment)&policy.Read != 0 && !yield(x.acl) {
					return
				}
			}
		}
	}
}

// revealingPaths returns where a credential can be read. Some have no such path, such as the
// password of a connection.
func revealingPaths(v *state.View, m *mount.Mount, name string) (paths []string) {
	g, _ := m.Engine.Grants(v.Begin(false).Below(m.Prefix), name) // the plan reports records that cannot be read
	for _, p := range g.Read {
		paths = append(paths, strings.ReplaceAll(p.Path, engine.AnySegment, "latest"))
	}
	return paths
}

func (r *readable) allows(at string, m *mount.Mount, name string) bool {
	for range r.allowing(at, m, name) {
		return true
	}
	return false
}
