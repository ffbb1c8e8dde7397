package rotation

import (
	"context"
	"maps"
	"math"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// surveys is the pause between two looks at all secrets under a policy.
	surveys = 20 * time.Second
	// atLook is how many rotations and warnings one of them begins at most in a namespace.
	atLook = 500
)

// place is a secret, wherever its mount is.
type place struct{ namespace, mount, name string }

// finding is what a survey has found out about a secret. It holds while the records are the same,
// which the state has the same indices for, and until the next time that matters for the secret.
type finding struct {
	name          string
	index, stated *engine.Index
	until         int64
	notes         []string
	// wanted says that a rotation is to begin, or a warning to be given.
	wanted bool
}

// shelf has the findings on the secrets of a mount, in the order of their names.
type shelf []*finding

// shelfKey names a mount and all else that its findings depend on.
type shelfKey struct {
	namespace, prefix, path string
	// policies is how many there are, and newest the revision of the one that was written last.
	policies int
	newest   uint64
}

// survey remembers what the leader knows of secrets that have a policy or expire.
type survey struct {
	*Store
	shelves map[shelfKey]shelf
	now     time.Time
}

// follow begins the rotations that policies demand, and warns of what they say is late.
func (s *Store) follow(ctx context.Context, _ uint64) error {
	f := &survey{Store: s}
	defer s.count(nil)
	for pause := time.Duration(0); sleep.For(ctx, pause); pause = surveys {
		wanted, counts := f.look(ctx)
		s.count(counts)
		for _, at := range wanted {
			if ctx.Err() != nil {
				break
			}
			if err := s.change(ctx, at, (*turn).heed); err != nil {
				s.warn("cannot start a rotation", err)
			}
		}
	}
	return nil
}

func (s *Store) count(counts map[string]int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts = counts
}

// look finds the secrets of which something is to be done, and counts what is to be said of all.
// The keys are in use for one secret at a time.
func (f *survey) look(ctx context.Context) (wanted []place, counts map[string]int) {
	before, now := f.shelves, f.host.Node().Now()
	if now.Before(f.now) { // the time was set back
		before = nil
	}
	f.now, f.shelves, counts = now, map[shelfKey]shelf{}, map[string]int{}
	root, err := f.host.View()
	if err != nil {
		return nil, nil
	}
	for in := range root.Namespaces() {
		all, mounts := f.settings(in)
		key, limit := shelfKey{namespace: in.Namespace(), policies: len(all)}, len(wanted)+atLook
		for _, r := range all {
			key.newest = max(key.newest, in.RevisionOf(policiesPrefix+r.Name))
		}
		for path, m := range mounts {
			if m.Engine.Rotation == nil {
				continue
			}
			key.prefix, key.path = m.Prefix, path
			f.shelves[key] = f.update(ctx, in, all, path, m, before[key])
			for _, found := range f.shelves[key] {
				for _, note := range found.notes {
					counts[note]++
				}
				if found.wanted && len(wanted) < limit {
					wanted = append(wanted, place{in.Namespace(), m.Prefix, found.name})
				}
			}
		}
	}
	return wanted, counts
}

// settings are the policies and mounts of a namespace, none while the cluster is held.
func (f *survey) settings(in *state.View) (all rules, mounts map[string]*mount.Mount) {
	err := domain.Read(f.host, func(root *state.View) error {
		table, err := f.mounts.Table(in)
		if err != nil || hold.Of(root) != nil {
			return err
		}
		if all, err = loadRules(in.Begin(false)); err == nil {
			mounts = table.ByPath
		}
		return err
	})
	if err != nil && err != state.ErrSealed {
		f.warn("the rotation policies of a namespace cannot be read", err)
	}
	return all, mounts
}

// update returns the findings on the secrets of the mount at a path. Engines that rotate by
// themselves have few secrets, and are asked each time.
func (f *survey) update(ctx context.Context, in *state.View, all rules, path string, m *mount.Mount, known shelf) shelf {
	tx, now, next := in.Begin(false), f.now.Unix(), make(shelf, 0, len(known))
	stated := maps.Collect(tx.Below(statesPrefix+m.Prefix).Scan("", ""))
	for name, index := range m.Engine.Rotation.Secrets(tx.Below(m.Prefix)) {
		if len(all) == 0 && index.Expires == 0 {
			continue
		}
		for len(known) > 0 && known[0].index != index && known[0].name < name {
			known = known[1:]
		}
		if len(known) > 0 && known[0].index == index && known[0].stated == stated[name] && now < known[0].until && m.Engine.Rotation.Begin == nil {
			next, known = append(next, known[0]), known[1:]
			continue
		}
		x := &secret{tx: tx, mount: m, path: path + "/" + name, name: name, index: index, now: f.now}
		found := &finding{name: name, index: index, stated: stated[name], until: math.MaxInt64}
		err := domain.Read(f.host, func(*state.View) error { return found.examine(x, all) })
		if err == state.ErrSealed || ctx.Err() != nil {
			return nil
		}
		if err != nil {
			f.warn("cannot read a secret, so its rotation time is unknown", err)
		}
		next = append(next, found)
	}
	return next
}

func (f *finding) examine(x *secret, all rules) (err error) {
	if x.rule = all.of(x.path, x.index); x.rule == nil && x.index.Expires == 0 {
		return nil
	}
	if x.written, err = x.mount.Engine.Rotation.Written(x.tx.Below(x.mount.Prefix), x.name); err != nil {
		return err
	}
	if err = x.load(); err != nil {
		return err
	}
	f.notes, f.wanted, f.until = x.notes(), x.begins() || len(x.warnings()) > 0, x.quietUntil()
	if f.wanted { // its window may close
		f.until = 0
	}
	return nil
}

// quietUntil is the next moment at which time alone can change what is to be said or done of a
// secret, in Unix seconds.
func (x *secret) quietUntil() int64 {
	due := x.due()
	moments := []time.Time{due.Add(lateness), time.Unix(x.r.Next, 0), x.r.Exception.GetExpires().AsTime()}
	for _, about := range []time.Time{due, time.Unix(x.index.Expires, 0)} {
		moments = append(moments, about)
		for _, before := range x.rule.alerts(about.Sub(x.written)) {
			moments = append(moments, about.Add(-before))
		}
	}
	if x.rule != nil && x.rule.schedule != nil {
		moments = append(moments, x.rule.schedule.Next(x.now))
	}
	until := int64(math.MaxInt64)
	for _, at := range moments {
		if at.After(x.now) {
			until = min(until, at.Unix())
		}
	}
	return until
}

// begins reports whether the policy wants a rotation to begin now.
func (x *secret) begins() bool {
	return x.rule.rotates() && !x.index.Gone && x.r.GetId() == "" && !x.isPaused() && !x.isExempt() && x.r.GetNext() <= x.now.Unix() &&
		x.rule.begins(x.written, x.due(), x.now)
}
