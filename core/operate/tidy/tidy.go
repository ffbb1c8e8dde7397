// Package tidy has the leader remove the records that nobody needs any more.
package tidy

import (
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Jobs are the leader's: they remove what has expired, what the searches of the domains find, and
// what deleted namespaces have left behind. Full reports whether the disks have no room for more;
// nil means never. They continue during a hold, with the searches that allow it.
func Jobs(host domain.Host, full func() bool, domains []domain.Domain) []cluster.Job {
	jobs := []cluster.Job{
		{Name: "clear", Run: func(ctx context.Context, _ uint64) error { return unreadable(ctx, host) }},
		{Name: "deletions", Run: func(ctx context.Context, _ uint64) error { return noteDeletions(ctx, host, full) }},
	}
	for _, s := range Searches(domains) {
		jobs = append(jobs, cluster.Job{Name: s.Job, Run: func(ctx context.Context, _ uint64) error { return every(ctx, host, s) }})
	}
	return jobs
}

// Searches are those of the domains, and that for what has expired: one for each job.
func Searches(domains []domain.Domain) (all []domain.Search) {
	add := func(s domain.Search) {
		if !s.WhileHeld {
			s.Find = unlessHeld(s.Find)
		}
		i := slices.IndexFunc(all, func(before domain.Search) bool { return before.Job == s.Job })
		if i < 0 {
			all = append(all, s)
			return
		}
		before := all[i].Find
		all[i].Find = func(v *state.View, now time.Time) []string { return append(before(v, now), s.Find(v, now)...) }
	}
	add(domain.Search{Job: "tidy", Every: 2 * time.Second, Find: expired, WhileHeld: true})
	for _, d := range domains {
		for _, s := range d.Tidy {
			add(s)
		}
	}
	return all
}

func unlessHeld(find func(*state.View, time.Time) []string) func(*state.View, time.Time) []string {
	return func(v *state.View, now time.Time) []string {
		if hold.Of(v) != nil {
			return nil
		}
		return find(v, now)
	}
}

// every removes what a search finds, until the term ends. The longer it searches, the less often:
// it takes a fiftieth of a core at most.
func every(ctx context.Context, host domain.Host, s domain.Search) error {
	for rest := s.Every; sleep.For(ctx, rest); {
		took, err := Once(ctx, host, s)
		if err != nil {
			return err
		}
		rest = max(s.Every, 50*took)
	}
	return nil
}

// Once removes what a search finds now, and returns how long it has searched.
func Once(ctx context.Context, host domain.Host, s domain.Search) (took time.Duration, err error) {
	began := time.Now()
	found := search(host, s.Find)
	took = time.Since(began)
	for _, l := range found {
		for paths := range slices.Chunk(l.paths, state.Piece) {
			began := time.Now()
			if err := Remove(ctx, host, s.Job, l.view, paths); err != nil {
				return took, err
			}
			// Of a hundred thousand records none holds up other people's writes.
			sleep.For(ctx, time.Since(began))
		}
	}
	return took, nil
}

// stale are records of a namespace that nobody needs any more.
type stale struct {
	view  *state.View
	paths []string
}

func search(host domain.Host, find func(*state.View, time.Time) []string) (found []stale) {
	done, err := host.Use()
	if err != nil {
		return nil
	}
	defer done()
	if v, ok := state.From(host.State()); ok {
		for in := range v.Namespaces() {
			if paths := find(in, host.Node().Now()); len(paths) > 0 {
				found = append(found, stale{in, paths})
			}
		}
	}
	return found
}

// Remove deletes the records that have not changed since they were found, and puts on record how
// many there were of each kind.
func Remove(ctx context.Context, host domain.Host, job string, found *state.View, paths []string) error {
	_, err := domain.Try(ctx, host, func(tx *state.Tx) error {
		v, open := tx.View.In(found.Namespace())
		if !open {
			return nil
		}
		tx = tx.In(v)
		guard.Expiration.Exempt(tx)
		kinds := map[string]int{}
		for _, path := range paths {
			if v.RevisionOf(path) == found.RevisionOf(path) {
				tx.Guard(path)
				tx.Delete(path)
				kinds[kindOf(path)]++
			}
		}
		auditRemoved(tx, job, kinds)
		return nil
	})
	return domain.IgnoreTransient(err)
}

// kindOf is "core/tokens" for core's own records, such as core/tokens/ID, and the id of the mount
// for others.
func kindOf(path string) string {
	kind, rest, _ := strings.Cut(path, "/")
	if kind == "core" {
		rest, _, _ = strings.Cut(rest, "/")
		kind += "/" + rest
	}
	return kind
}

func auditRemoved(tx *state.Tx, job string, kinds map[string]int) {
	var fields []audit.Field
	for _, kind := range slices.Sorted(maps.Keys(kinds)) {
		fields = append(fields, audit.Field{Name: kind, Value: strconv.Itoa(kinds[kind])})
	}
	tx.Audit("jobs/"+job, fields...)
}

// unreadable removes what deleted namespaces have left behind, which no key opens any more.
func unreadable(ctx context.Context, host domain.Host) error {
	tick := time.NewTicker(2 * time.Second)
	defer tick.Stop()
	for {
		revision, err := domain.Try(ctx, host, func(tx *state.Tx) error {
			names := tx.View.Lost(state.Piece)
			tx.Drop(names)
			auditRemoved(tx, "clear", map[string]int{"unreadable": len(names)})
			return nil
		})
		if revision != 0 && err == nil {
			continue
		}
		if err := domain.IgnoreTransient(err); err != nil {
			return err
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// expired finds core's own records whose time is over, but for marks of ended tokens and leases:
// what these cover has to end with them, and their packages remove them. It also finds
// the records of mounts that have a deletion time.
func expired(v *state.View, now time.Time) (found []string) {
	verified := state.VerifiedTime(v, now)
	for path := range v.Expired("core/", now) {
		due := verified.Equal(now) || isShortLived(path) || v.Index(path).Expires <= verified.Unix()
		if due && !strings.HasPrefix(path, token.EndedPrefix) && !v.TokenOnHold(path) {
			found = append(found, path)
		}
	}
	return slices.AppendSeq(found, v.Purgeable(verified))
}

// shortLived are the records that expire by unverified time too. Nobody can revoke a token that
// seems expired, so it must not return when the clocks are corrected.
var shortLived = []string{
	token.Prefix, "core/answers/", "core/approvals/requests/", "core/ceremonies/", "core/enrollment-tokens/", "core/held/",
	"core/joined/", "core/joins/", "core/lockout/", "core/mfa/pending/", "core/spellings/", "core/wrapped/",
}

func isShortLived(path string) bool {
	return slices.ContainsFunc(shortLived, func(prefix string) bool { return strings.HasPrefix(path, prefix) })
}
