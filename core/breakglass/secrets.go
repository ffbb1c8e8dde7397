package breakglass

import (
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/cutoff"
	"github.com/conclave-secrets/conclave/core/inventory"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/readers"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
)

func kindOfSecrets(m *mount.Mount) string {
	if m.Engine.Effects != nil {
		return kindStatic
	}
	return kindSecret
}

const noRotator = "no rotation policy has a suitable rotator: replace the value manually"

// findSecrets finds those that the terms about secrets hold for. If there are terms about callers,
// one of these has to be allowed to read them, or has to have done so.
func (f *search) findSecrets(in *space) error {
	closes := f.has(order.Quarantine) && f.scope.NamesSecrets() || f.has(order.Quarantine, order.Disable) && !f.scope.NamesCallers()
	if !in.Inside(f.scope.Namespace) || !closes && !f.has(order.Rotate) && f.scope.Node == "" {
		return nil
	}
	rotators, err := f.Rotations.Rotators(in.View)
	if err != nil {
		return err
	}
	may := newReach(f.rights, in, f.now)
	for item, err := range f.Inventory.List(in.View, f.now, inventory.Query{NoLeases: true, NoDomains: true}) {
		if err != nil {
			return err
		}
		m, at := item.Mount, strings.TrimSuffix(item.Path, "/"+item.Name)
		hit := f.scope.HasSecret(in.View, m.Prefix, item.Name, cutoff.IndexOf(item.Labels))
		if hit && f.scope.NamesCallers() && !may.allows(at, m, item.Name, cutoff.IndexOf(item.Exact)) {
			if hit, err = f.wasRead(in, item.Key); err != nil {
				return err
			}
		}
		if !hit {
			continue
		}
		t := f.add(in, kindOfSecrets(m), item.Key, item.Path, item.Owner)
		if f.has(order.Rotate) && rotators(item).Name == "" {
			t.Shown.Detail = noRotator
		}
	}
	return nil
}

func (f *search) wasRead(in *space, record string) (bool, error) {
	if in.RevisionOf(readers.Prefix+record) == 0 {
		return false, nil
	}
	all, err := f.Readers.Of(in.View, "", record)
	return slices.ContainsFunc(all, func(r readers.Reader) bool {
		// A certificate may have been revoked since.
		return f.ids[callerOf(r)] || f.scope.Certificate != "" && serialForm.MatchString(r.ID) && (r.Kind == readers.Certificate || r.Kind == readers.Person) &&
			f.scope.HasCaller(f.root, &cutoff.Who{ID: r.ID, Serial: r.ID, Certificate: r.Name})
	}), err
}

// right is an ACL with the way from the namespace that it speaks of to the one that is searched.
type right struct {
	acl  *policy.ACL
	from string
}

// reach tells which of many ACLs allow reading a secret. It asks only those that allow anything in
// its folder.
type reach struct {
	now     time.Time
	folders map[string][]right
}

func newReach(acls map[*policy.ACL]*space, in *space, now time.Time) *reach {
	var all []right
	for acl, home := range acls {
		if in.Inside(home.Namespace()) {
			all = append(all, right{acl, strings.TrimPrefix(in.path[len(home.path):]+"/", "/")})
		}
	}
	return &reach{now, map[string][]right{".": all}}
}

func (r *reach) in(folder string) []right {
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

// allowing yields the ACLs that allow reading a secret of the mount at a path.
func (r *reach) allowing(at string, m *mount.Mount, name string, index *engine.Index) iter.Seq[*policy.ACL] {
	return func(yield func(*policy.ACL) bool) {
		route := m.Engine.Revealing()
		if route == nil || !strings.HasPrefix(name, route.Reveals.Record) {
			return // such as the password of a connection
		}
		whole := at + "/" + strings.TrimRight(route.Pattern, "*+") + name[len(route.Reveals.Record):]
		for _, x := range r.in(path.Dir(whole)) {
			if x.acl.Capabilities(x.from+whole, r.now, index.Environment)&policy.Read != 0 && !yield(x.acl) {
				return
			}
		}
	}
}

func (r *reach) allows(at string, m *mount.Mount, name string, index *engine.Index) bool {
	for range r.allowing(at, m, name, index) {
		return true
	}
	return false
}
