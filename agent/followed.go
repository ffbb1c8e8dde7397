package agent

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
)

// self stands for the path of Follow among the paths of its targets.
const self = ""

// followed is the state of Follow: one path, and the targets of its references.
type followed struct {
	*feed
	targets targetFollowers
	// latest has the last good report of each path, and sent those of the last value.
	latest, sent map[string]content
	failures     map[string]error // since latest
}

func newFollowed(source *feed) *followed {
	return &followed{source, targetFollowers{}, map[string]content{}, map[string]content{}, map[string]error{}}
}

// take returns what to send after a report: any new value, and then any error that remains.
func (f *followed) take(ctx context.Context, r report) (values []Value) {
	if f.targets.stopped(r) {
		return nil
	}
	path := self
	if r.from.ofTarget {
		path = r.path
	}
	if f.failures[path] = r.err; r.err == nil {
		f.latest[path] = r.content
		alone := maps.Clone(f.sent) // a bad version of one secret must not hold back the others
		alone[path] = r.content
		for _, contents := range []map[string]content{f.latest, alone} {
			if v, err := valueOf(contents); err == nil {
				v.Lease, f.sent = r.lease, maps.Clone(contents)
				values = append(values, v)
				break
			}
		}
	}
	if err := f.problem(f.followTargets(ctx)); err != nil {
		values = append(values, Value{Path: r.content.at, Err: err})
	}
	return values
}

// followTargets returns a variable for each target.
func (f *followed) followTargets(ctx context.Context) map[string]string {
	referrers := map[string]string{}
	for _, c := range []content{f.sent[self], f.latest[self]} {
		for t, variable := range c.targets(nil) {
			referrers[t.String()] = variable
		}
	}
	for _, path := range f.targets.update(ctx, f.feed, referrers) {
		delete(f.latest, path)
		delete(f.sent, path)
		delete(f.failures, path)
	}
	return referrers
}

func (f *followed) problem(referrers map[string]string) error {
	if err := f.failures[self]; err != nil {
		return err
	}
	for _, path := range slices.Sorted(maps.Keys(referrers)) {
		if err := f.failures[path]; err != nil {
			return referredBy(referrers[path], fmt.Errorf("%s: %w", path, err))
		}
	}
	if _, err := valueOf(f.latest); !errors.Is(err, errUnread) {
		return err
	}
	return nil
}

func valueOf(contents map[string]content) (Value, error) {
	stored, known := contents[self]
	if !known {
		return Value{}, errUnread
	}
	c, err := stored.resolve(nil, contents)
	v := Value{Path: c.at, Version: c.version, Fields: c.fields, Whole: c.all, Targets: map[string]uint32{}}
	for t := range stored.targets(nil) {
		if target := contents[t.String()]; !t.Static {
			v.Targets[target.at] = target.version
		}
	}
	return v, err
}
