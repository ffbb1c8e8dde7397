package rotation

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is the pause between two looks at what has changed or become due. The feed is read
	// more often, because it holds only the latest changes.
	looks, drains = 20 * time.Second, 2 * time.Second
	// atLook is how many rotations and warnings one look begins at most in a namespace.
	atLook = 500
)

// place is a secret, wherever its mount is.
type place struct{ namespace, mount, name string }

// finding is what the job knows of a secret. It is valid until the secret changes, or until the
// next time that matters for it.
type finding struct {
	until int64
	notes []string
}

// shelf has the findings about the secrets of a mount.
type shelf struct {
	// settings names everything besides a secret that its finding depends on.
	settings string
	findings map[string]finding
	counts   map[string]int
	// wanted are the secrets for which a rotation is to begin, or a warning to be given.
	wanted map[string]bool
	// next is not after the earliest until.
	next int64
}

// follower is the job that acts on policies, during one term. It examines a secret when the
// inventory reports a change, or when its time has come.
type follower struct {
	*Store
	changes *inventory.Follower
	// shelves are by the prefix of the mount.
	shelves map[state.Key]*shelf
}

// follow begins the rotations that policies demand, and warns of what they say is late.
func (s *Store) follow(ctx context.Context, _ uint64) error {
	f := &follower{Store: s, changes: s.inventory.Follow()}
	defer s.count(nil)
	for i, pause := time.Duration(0), time.Duration(0); sleep.For(ctx, pause); i, pause = i+1, drains {
		root, err := s.host.View()
		if err != nil {
			f.keep(nil)
			continue
		}
		if f.changes.Advance(root); i%(looks/drains) != 0 {
			continue
		}
		for _, at := range f.look(ctx, root) {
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

// keep forgets all other shelves, and publishes the counts of these.
func (f *follower) keep(shelves map[state.Key]*shelf) {
	for key := range f.shelves {
		if shelves[key] == nil {
			f.changes.Forget(key)
		}
	}
	f.shelves = shelves
	counts := map[string]int{}
	for _, sh := range shelves {
		for note, n := range sh.counts {
			counts[note] += n
		}
	}
	f.count(counts)
}

// look brings the findings up to date, and returns the secrets for which something is to be done.
func (f *follower) look(ctx context.Context, root *state.View) (wanted []place) {
	now, shelves := f.host.Node().Now(), map[state.Key]*shelf{}
	for in := range root.Namespaces() {
		all, mounts := f.settings(ctx, in)
		settings, limit := settingsOf(in, all), len(wanted)+atLook
		for path, m := range mounts {
			if c := m.Engine.Credentials; !m.Secrets() || c == nil || c.Scan == nil {
				continue
			}
			e := &examiner{follower: f, in: in, rules: all, path: path, mount: m, now: now}
			sh := e.update(ctx, fmt.Sprint(settings, path, m.Engine.Type, m.Options.Inherited()))
			if sh == nil {
				continue
			}
			shelves[in.Key(m.Prefix)] = sh
			for _, name := range slices.Sorted(maps.Keys(sh.wanted)) {
				if len(wanted) < limit {
					if in.OnHold(m.Prefix, name) {
						continue
					}
					wanted = append(wanted, place{in.Namespace(), m.Prefix, name})
					sh.findings[name], sh.next = finding{0, sh.findings[name].notes}, 0 // nothing changes if its window has closed
				}
			}
		}
	}
	f.keep(shelves)
	return wanted
}

// settings are the policies and mounts of a namespace, none while the cluster is held.
func (f *follower) settings(ctx context.Context, in *state.View) (all rules, mounts map[string]*mount.Mount) {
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
	for _, r := range all {
		if err == nil && r.Rotator == byWebhook && in.RevisionOf(termsPrefix+r.Name) == 0 {
			err = f.bind(ctx, in.Namespace(), r)
		}
	}
	if err != nil && err != state.ErrSealed && ctx.Err() == nil {
		f.warn("the rotation policies of a namespace cannot be read", err)
	}
	return all, mounts
}

// settingsOf changes with the policies of a namespace, and when the time is set back.
func settingsOf(in *state.View, all rules) string {
	var b strings.Builder
	fmt.Fprintln(&b, state.SetBack(in.State()), in.Older(0))
	for _, r := range all {
		fmt.Fprintln(&b, in.RevisionOf(policiesPrefix+r.Name), r.suspended)
	}
	return b.String()
}

// examiner updates the shelf of one mount.
type examiner struct {
	*follower
	in    *state.View
	rules rules
	path  string
	mount *mount.Mount
	now   time.Time
}

// update returns nil if it was interrupted. The keys are in use for one secret at a time.
func (e *examiner) update(ctx context.Context, settings string) *shelf {
	sh := e.shelves[e.in.Key(e.mount.Prefix)]
	changed, all := e.changes.Changed(e.in, e.mount, sh == nil || sh.settings != settings)
	if all {
		sh = &shelf{settings: settings, findings: map[string]finding{}, counts: map[string]int{}, wanted: map[string]bool{}}
	}
	due := sh.due(e.now.Unix())
	for _, names := range []func(func(string) bool){changed, slices.Values(due)} {
		for name := range names {
			err := e.examine(sh, name)
			if err == state.ErrSealed || ctx.Err() != nil {
				return nil
			}
			if err != nil {
				e.warn("cannot read a secret, so its rotation time is unknown", err)
			}
		}
	}
	return sh
}

// due returns the names whose findings have run out.
func (sh *shelf) due(now int64) (names []string) {
	if now < sh.next {
		return nil
	}
	sh.next = math.MaxInt64
	for name, found := range sh.findings {
		if found.until <= now {
			names = append(names, name)
		} else {
			sh.next = min(sh.next, found.until)
		}
	}
	return names
}

// examine replaces the finding about a secret. It opens only secrets that can have one.
func (e *examiner) examine(sh *shelf, name string) error {
	for _, note := range sh.findings[name].notes {
		sh.counts[note]--
	}
	delete(sh.findings, name)
	delete(sh.wanted, name)
	key := e.mount.Prefix + name
	stated := inventory.IsMarked(e.in, key) || e.in.RevisionOf(statesPrefix+key) != 0
	if index := e.in.Index(key); index == nil || len(e.rules) == 0 && index.Expires == 0 && !stated {
		return nil
	}
	return domain.Read(e.host, func(*state.View) error {
		tx := e.in.Begin(false)
		item, err := e.inventory.Find(tx, e.now, e.path+"/"+name)
		if err != nil || item == nil || item.FullyDeleted() && item.Compromised == nil {
			return err
		}
		x, err := newSecret(tx, e.now, item, e.rules)
		if err != nil || x.rule == nil && x.Expires.IsZero() && !stated {
			return err
		}
		found := finding{x.quietUntil(), x.notes()}
		if x.begins() || len(x.warnings()) > 0 {
			sh.wanted[name] = true
		}
		for _, note := range found.notes {
			sh.counts[note]++
		}
		sh.findings[name], sh.next = found, min(sh.next, found.until)
		return nil
	})
}
