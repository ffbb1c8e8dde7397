package breakglass

import (
	"cmp"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// kindOf is the kind of target that a credential of the inventory is.
func kindOf(item *inventory.Item) string {
	if item.Can&engine.Rotate != 0 || item.Kind == engine.KindConnection {
		return kindStatic
	}
	return kindSecret
}

// secretSearch is the search for secrets in one namespace.
type secretSearch struct {
	*search
	in *space
	// acts says that the order does something to the secrets that it selects.
	acts      bool
	may       *readable
	shared    map[string]bool
	rotatorOf func(*inventory.Item) rotation.Rotator
}

// findSecrets makes each stored credential of the inventory a target or an exclusion. A target
// matches the terms about secrets. If there are terms about callers, one of these has to be allowed
// to read it, or has to have done so.
func (f *search) findSecrets(in *space) (err error) {
	if !f.scope.Covers(in.View) {
		return nil
	}
	closes := f.has(order.Quarantine) && f.scope.NamesSecrets() || f.has(order.Quarantine, order.Disable) && !f.scope.NamesCallers()
	s := &secretSearch{search: f, in: in, acts: closes || f.has(order.Rotate) || f.scope.Node != "", may: newReadable(f.rights, in, f.now), shared: map[string]bool{}}
	in.secrets = s
	if s.rotatorOf, err = f.Rotations.Rotators(in.View); err != nil {
		return err
	}
	for _, c := range f.receivers {
		for _, path := range sharing.SharedWith(in.View, c, f.now) {
			s.shared[path] = true
		}
	}
	for _, at := range slices.Sorted(maps.Keys(in.mounts)) {
		m := in.mounts[at]
		if !m.Secrets() || m.Engine.Credentials == nil || m.Engine.Credentials.Scan == nil {
			continue
		}
		for name := range m.Engine.Credentials.Scan(in.Begin(false).Below(m.Prefix), "") {
			if issuanceOf(m) != nil && (strings.HasPrefix(name, certPrefix) || f.selected[in.Key(m.Prefix+name)]) { // see findIssued
				continue
			}
			if err := s.sort(at, m, name); err != nil {
				return err
			}
		}
	}
	return nil
}

// reasonFor returns why a secret is no target, or "".
func (s *secretSearch) reasonFor(at string, m *mount.Mount, name string) (reason, detail string) {
	path, key := at+"/"+name, s.in.Key(m.Prefix+name)
	reason, detail = s.mismatch(s.in, m, name)
	switch {
	case reason == whyNotSelected:
	case !s.acts:
		reason, detail = whyNoAction, ""
	case !s.scope.NamesCallers() || s.read[key] || s.shared[path] || s.may.allows(at, m, name, cmp.Or(s.in.Index(key.Path), new(engine.Index))):
	case s.doubts[key] != "":
		reason, detail = whyReaders, s.doubts[key]
	default:
		reason, detail = whyNoAccess, ""
	}
	return reason, detail
}

// sort opens the record only of a target, or of an exclusion that is listed.
func (s *secretSearch) sort(at string, m *mount.Mount, name string) error {
	path, key := at+"/"+name, s.in.Key(m.Prefix+name)
	reason, detail := s.reasonFor(at, m, name)
	find := func() (*inventory.Item, error) { return s.Inventory.Find(s.in.Begin(false), s.now, path) }
	if reason != "" {
		s.exclude(reason, s.read[key], func() *conclavev1.OrderTarget {
			t := &conclavev1.OrderTarget{Kind: kindSecret, Namespace: s.in.path, Id: path, Detail: detail}
			if item, _ := find(); item != nil {
				t.Kind, t.Name = kindOf(item), item.Owner
			}
			if s.read[key] {
				t.Detail = strings.TrimPrefix(detail+"; "+wasReadDetail, "; ")
			}
			return t
		})
		return nil
	}
	switch item, err := find(); {
	case err != nil:
		s.omit(whyUnreadable, s.in, kindSecret, path, fault.From(err).Msg)
	case item != nil:
		return s.addSecret(item)
	}
	return nil
}

// mismatch returns why the terms about secrets do not hold for a name in a mount, "" if they do.
func (f *search) mismatch(in *space, m *mount.Mount, name string) (reason, detail string) {
	if !f.scope.HasPlace(in.View, m.Prefix, name) || f.scope.NamesIssued() {
		return whyNotSelected, ""
	}
	if f.scope.Kind != "" {
		if kind, err := mount.KindOf(in.View, m, name); err != nil {
			return whyUnreadable, fault.From(err).Msg
		} else if !f.scope.HasKind(kind) {
			return whyNotSelected, ""
		}
	}
	return f.mismatchLabels(in, m, name)
}

func (f *search) mismatchLabels(in *space, m *mount.Mount, name string) (reason, detail string) {
	if !f.scope.NamesLabels() {
		return "", ""
	}
	labels, err := mount.LabelsOf(in.View, m, name)
	if err != nil {
		return whyUnreadable, fault.From(err).Msg
	}
	switch has, missing := f.scope.HasLabels(labels); {
	case has, f.scope.HasByName(in.View, m.Prefix+name, labels):
		f.labels[labels] = true
		return "", ""
	case missing != nil:
		return whyNoLabel, "no " + strings.Join(missing, ", no ")
	}
	return whyNotSelected, ""
}

// addSecret adds a target. Its detail says why it will be left to people.
func (s *secretSearch) addSecret(item *inventory.Item) (err error) {
	t := s.add(s.in, kindOf(item), item.Key, item.Path, item.Owner)
	if (s.has(order.Rotate) || s.scope.Node != "") && hasOtherFields(s.in.View, s.now, item) {
		s.withOtherFields = append(s.withOtherFields, path.Join(s.in.path, item.Path))
	}
	if err := s.addCopies(t); err != nil || !s.has(order.Rotate) {
		return err
	}
	if t.Shown.Kind == kindStatic {
		key := item.Kind == engine.KindTransitKey
		s.rotatesKeys, s.rotatesPasswords = s.rotatesKeys || key, s.rotatesPasswords || !key
	}
	switch r := s.rotatorOf(item); {
	case item.Deleted:
		t.Shown.Detail = deletedSecret
	case r.Schedule != nil && s.outlets[s.in.Key(outletRecord(kindSchedule, item.Key))]:
		t.Shown.Detail = withoutWorker(r.Schedule)
	case s.suspends(s.in, r):
		t.Shown.Detail = suspendedRotator
	default:
		if t.Shown.Detail, err = s.obstacleOf(s.in.View, item, r); t.Shown.Detail == "" && r.Webhook != "" {
			s.recipients[s.in.Key(r.Webhook)]++
		}
	}
	return err
}

// findRest accounts for the mounts that the inventory does not cover, and for its entries outside
// of mounts, such as client certificates.
func (f *search) findRest(in *space) error {
	if !f.scope.Covers(in.View) {
		return nil
	}
	for _, sentence := range f.Inventory.NotCovered(in.View) {
		f.omit(whyNotCovered, in, kindMount, "", sentence)
	}
	for item, err := range f.Inventory.List(in.View, f.now, inventory.Query{Path: "sys"}) {
		switch {
		case err != nil:
			f.omit(whyUnreadable, in, item.Kind, item.Path, fault.From(err).Msg)
		case f.copies[in.Key(item.Key)]:
		case item.Kind == kindCopy && f.has(order.Lock, order.Seal):
			f.omit(whyCopy, in, kindCopy, item.Holder, "a copy of "+item.ParentPath())
		case f.created[in.Key(item.Key)]:
		case !f.selected[in.Key(item.Key)]:
			f.omit(whyNotSelected, in, item.Kind, item.Path, "")
		case !f.has(order.Revoke, order.Disable, order.Quarantine):
			f.omit(whyNoAction, in, item.Kind, item.Path, "")
		}
	}
	return nil
}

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
}

func newReadable(acls map[*policy.ACL]*space, in *space, now time.Time) *readable {
	var all []right
	for acl, home := range acls {
		if in.Inside(home.Namespace()) {
			all = append(all, right{acl, strings.TrimPrefix(in.path[len(home.path):]+"/", "/")})
		}
	}
	return &readable{in.View, now, map[string][]right{".": all}}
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

// allowing yields the ACLs that allow reading a secret of the mount at a path.
func (r *readable) allowing(at string, m *mount.Mount, name string, index *engine.Index) iter.Seq[*policy.ACL] {
	return func(yield func(*policy.ACL) bool) {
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

func (r *readable) allows(at string, m *mount.Mount, name string, index *engine.Index) bool {
	for range r.allowing(at, m, name, index) {
		return true
	}
	return false
}
