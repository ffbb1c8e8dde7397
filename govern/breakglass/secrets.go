package breakglass

import (
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/iam/sharing"
	"github.com/conclave-secrets/conclave/core/mount"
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
	reason, detail = s.mismatch(s.in, m, name)
	switch key := s.in.Key(m.Prefix + name); {
	case reason == whyNotSelected:
	case !s.acts:
		reason, detail = whyNoAction, ""
	case !s.scope.NamesCallers() || s.read[key] || s.mayRead(at, m, name):
	case s.doubts[key] != "":
		reason, detail = whyReaders, s.doubts[key]
	default:
		reason, detail = whyNoAccess, ""
	}
	return reason, detail
}

// mayRead takes the shortcut only for secrets that would not be listed, so that a plan with a high
// limit is a plain search to compare with.
func (s *secretSearch) mayRead(at string, m *mount.Mount, name string) bool {
	if s.shared[at+"/"+name] {
		return true
	}
	isRuledOut := s.isFull(whyNoAccess) && s.may.rulesOut(at, m, name)
	return !isRuledOut && s.may.allows(at, m, name)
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

func (f *search) addItem(in *space, item *inventory.Item) *target {
	t := f.add(in, kindOf(item), item.Key, item.Path, item.Owner)
	if item.Mount != nil && inventory.IsKV(item.Mount) {
		t.Shown.App = variables.AppOf(in.View, variables.PlaceOf(item))
	}
	return t
}

// addSecret adds a target. Its detail says why it will be left to people.
func (s *secretSearch) addSecret(item *inventory.Item) (err error) {
	t := s.addItem(s.in, item)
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
