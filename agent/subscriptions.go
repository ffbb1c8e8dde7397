package agent

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/agent/internal/render"
)

// maxSubscriptions bounds the requests that a template can cause by ranging over a list.
const maxSubscriptions = 1000

// targetNotice is how long a denied target removes no files. A removed reference takes its grant
// along, and the denial can arrive before the variables that no longer need the target.
const targetNotice = 5 * time.Second

var errTooMany = fmt.Errorf("the files need more than %d secrets: split them among several agents", maxSubscriptions)

// subscription is a follower and its results. Queries that spell one secret differently share it.
type subscription struct {
	*follower
	cancel context.CancelFunc
	// latest is the last good report, and applied the one in the files. Either can be nil.
	latest, applied *report
	err             error // since latest
	denied          bool  // since latest; an outage does not undo a denial
	// spared is when the denial of a target begins to remove files, and zero from then on.
	spared time.Time
}

// subscribe follows the queries that a plan lacks.
func (d *daemon) subscribe(ctx context.Context, p *plan) {
	for _, r := range p.renderings {
		for _, q := range r.missing {
			if d.subscriptions[q] != nil {
				continue
			}
			if len(d.subscriptions) >= maxSubscriptions {
				p.problems = append(p.problems, errTooMany)
				return
			}
			ctx, cancel := context.WithCancel(ctx)
			f := &follower{feed: &d.feed, Query: q, apiPaths: true, interval: cmp.Or(d.config.TrustInterval, defaultTrustInterval)}
			d.subscriptions[q] = &subscription{follower: f, cancel: cancel}
			d.workers.Go(func() { f.run(ctx) })
		}
	}
}

// unsubscribe stops the followers that neither the newest plan nor the files use.
func (d *daemon) unsubscribe(newest *plan) {
	used := map[render.Query]bool{}
	for o, r := range newest.renderings {
		for q := range r.inputs {
			used[q] = true
		}
		if o.published != nil {
			for q := range o.published.inputs {
				used[q] = true
			}
		}
	}
	kept := map[*subscription]bool{}
	for q, s := range d.subscriptions {
		kept[s] = kept[s] || used[q]
	}
	maps.DeleteFunc(d.subscriptions, func(_ render.Query, s *subscription) bool { return !kept[s] })
	for s, keep := range kept {
		if !keep {
			s.cancel()
			d.retire(s.latest)
			d.retire(s.applied)
		}
	}
}

// take records a report.
func (d *daemon) take(r *report) {
	s := d.subscriptions[r.from.Query]
	if s == nil || s.follower != r.from { // it was stopped
		d.retire(r)
		return
	}
	if r.err != nil {
		if !s.denied && isDenial(r.err) && d.referrerOf(s, func(o *output) *rendering { return o.published }) != "" {
			s.spared = time.Now().Add(targetNotice)
		}
		s.err, s.denied = r.err, s.denied || isDenial(r.err)
		return
	}
	s.err, s.denied = nil, false
	if s.latest == nil {
		if twin := d.twinOf(r); twin != nil {
			s.cancel()
			d.retire(r)
			d.subscriptions[s.Query] = twin
			return
		}
	} else if r.lease == nil && s.latest.content.same(r.content) {
		return
	}
	if s.latest != s.applied {
		d.retire(s.latest)
	}
	s.latest = r
}

// twinOf finds the subscription that makes the same request, as for secret/app and secret/data/app.
// Two followers would report a new version one after the other, and mix it with the old one.
func (d *daemon) twinOf(r *report) *subscription {
	for _, s := range d.subscriptions {
		if s.latest != nil && s.latest.content.at == r.content.at && s.Verb == r.from.Verb && s.Input == r.from.Input && s.Reread == r.from.Reread {
			return s
		}
	}
	return nil
}

// retire notes that the files no longer need the lease of a report, which can be nil.
func (d *daemon) retire(r *report) {
	if r != nil && r.lease != nil && !slices.Contains(d.former, r.lease) {
		d.former = append(d.former, r.lease)
	}
}

// needed returns the subscriptions that a plan or the files depend on, in the order of their paths.
func (d *daemon) needed(p *plan) []*subscription {
	all := map[*subscription]bool{}
	for o, r := range p.renderings {
		queries := r.needs()
		if o.published != nil {
			queries = append(queries, slices.DeleteFunc(o.published.needs(), func(q render.Query) bool {
				return o.published.referrers[q] != "" && p.complete() // see targetNotice
			})...)
		}
		for _, q := range queries {
			if s := d.subscriptions[q]; s != nil {
				all[s] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(all), func(a, b *subscription) int {
		return cmp.Or(strings.Compare(a.Path, b.Path), strings.Compare(a.Verb, b.Verb), strings.Compare(a.Input, b.Input))
	})
}

// referrerOf returns a variable that refers to the secret of a subscription, or "".
func (d *daemon) referrerOf(s *subscription, in func(*output) *rendering) string {
	for _, o := range d.outputs {
		for q, variable := range cmp.Or(in(o), new(rendering)).referrers {
			if d.subscriptions[q] == s {
				return variable
			}
		}
	}
	return ""
}

// viewWith returns the latest reports of the subscriptions that are taken or are not in the files
// yet, and the applied reports of the others.
func (d *daemon) viewWith(taken func(*subscription) bool) view {
	return func(q render.Query) *report {
		switch s := d.subscriptions[q]; {
		case s == nil:
			return nil
		case s.applied == nil || taken(s):
			return s.latest
		default:
			return s.applied
		}
	}
}

// fallback returns the published plan with the changes that can be used. A bad version of one
// secret must not keep the next database account from the program.
func (d *daemon) fallback(needed []*subscription) (best *plan) {
	taken := map[*subscription]bool{}
	v := d.viewWith(func(s *subscription) bool { return taken[s] })
	best = newPlan(d.outputs, v)
	for progress := true; progress; {
		progress = false
		for _, s := range needed {
			if s.applied == nil || s.latest == s.applied || taken[s] {
				continue
			}
			taken[s] = true
			if p := newPlan(d.outputs, v); p.complete() {
				best, progress = p, true
			} else {
				taken[s] = false
			}
		}
	}
	return best
}
