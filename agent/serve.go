package agent

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/agent/internal/volume"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/backoff"
)

// linger is how long replaced files stay for readers that have just resolved ..data.
const linger = 5 * time.Second

// retries are the pauses after a failed write or action.
var retries = backoff.Pauses{First: 250 * time.Millisecond, Max: time.Minute}

// daemon is the state of Serve. Only its loop touches it.
type daemon struct {
	feed
	config  Config
	volume  *volume.Volume
	outputs []*output
	actions []*action
	results chan result

	subscriptions map[render.Query]*subscription
	former        []*client.Lease // the program may still use what they cover
	inUse         map[string]use
	remembered    string // the memory, as last written
	stopped       bool   // see programState

	written map[string]string // the files, at first those of an earlier process
	started bool              // this process has written files
	current bool              // and has not begun to remove them
	removed bool
	// inherited says that an earlier process may have changed the files without telling the
	// program.
	inherited bool

	writing  backoff.State
	writeErr error
	pruneAt  time.Time
	status   *volume.Status // as last written
	ready    bool           // as last logged
	problems []string
}

// Serve writes the files of a configuration, and keeps them current until ctx ends. Then it signs
// off, revokes its leases and returns nil. The files stay.
//
// Serve outlasts outages, denials and secrets that do not exist yet. With Config.Once, it returns
// them as errors.
func Serve(ctx context.Context, cluster *client.Client, c Config) (err error) {
	forbidDumps()
	if c.Log == nil {
		c.Log = func(string, ...any) {}
	}
	d := &daemon{feed: newFeed(cluster, c.Log), config: c, subscriptions: map[render.Query]*subscription{}}
	if d.outputs, err = c.outputs(); err != nil {
		return err
	}
	d.actions = actionsOf(d.outputs)
	d.results = make(chan result, len(d.actions))
	o := volume.Options{Path: c.Directory, AllowDisk: c.AllowDisk, Shared: c.SharedDirectory}
	for _, out := range d.outputs {
		if !slices.Contains(o.Accesses, out.access) {
			o.Accesses = append(o.Accesses, out.access)
		}
	}
	if d.volume, err = volume.Open(o); err != nil {
		return err
	}
	defer d.volume.Close()
	last, err := volume.LastStatus(c.Directory)
	d.written, d.inherited = d.volume.Contents(), err != nil || last.Unannounced
	for _, out := range d.outputs {
		if out.Trust != nil {
			out.inherited = d.written[out.Name]
		}
	}
	if err := d.loadLocalChanges(); err != nil {
		return err
	}

	d.recall()
	ctx, cancel := context.WithCancel(ctx)
	if !c.Once {
		d.workers.Go(func() { d.confirm(ctx) })
	}
	err = d.loop(ctx)
	d.rememberStop()
	for _, problem := range d.recordLocalChanges() {
		d.log("%v", problem)
	}
	_ = d.writeStatus(false, []string{"the agent is stopping"}, false) // the lock tells the same in a moment
	cancel()
	d.workers.Wait()
	if c.Once && d.current { // the program has yet to use its credentials
		for _, l := range d.leases() {
			l.Close()
		}
		return err
	}
	d.revokeAll(d.leases())
	return err
}

func (d *daemon) loop(ctx context.Context) error {
	notify := func() {}
	if d.config.Ready != nil {
		notify = sync.OnceFunc(d.config.Ready)
	}
	for {
		ready, problems := d.update(ctx)
		if d.config.Once && len(problems) > 0 {
			return errors.Join(problems...)
		}
		if d.config.Once && d.current && !d.announcing() {
			return nil
		}
		if d.report(ready, problems); ready {
			notify() // after the status, so that a probe succeeds from then on
		}
		select {
		case r := <-d.reports:
			d.take(&r)
			d.takeWaiting()
		case r := <-d.results:
			d.finish(r)
		case <-d.alarm():
		case <-ctx.Done():
			if d.config.Once {
				return errors.New("interrupted before the files were written and announced")
			}
			return nil
		}
	}
}

// takeWaiting takes the reports that are ready, so that a burst costs one rendering.
func (d *daemon) takeWaiting() {
	for range d.subscriptions {
		select {
		case r := <-d.reports:
			d.take(&r)
		default:
			return
		}
	}
}

// alarm fires when the next delayed step is due.
func (d *daemon) alarm() <-chan time.Time {
	var times []time.Time
	if slices.ContainsFunc(d.outputs, func(o *output) bool { return o.Link != "" }) {
		times = append(times, time.Now().Add(linkInterval))
	}
	if !d.pruneAt.IsZero() {
		times = append(times, d.pruneAt)
	}
	if d.writeErr != nil {
		times = append(times, d.writing.Until)
	}
	if d.status == nil { // it could not be written
		times = append(times, time.Now().Add(time.Second))
	}
	for _, a := range d.actions {
		if d.canStart(a) {
			times = append(times, a.pause.Until)
		}
	}
	for _, s := range d.subscriptions {
		if !s.spared.IsZero() {
			times = append(times, s.spared)
		}
	}
	if len(times) == 0 {
		return nil
	}
	return time.After(time.Until(slices.MinFunc(times, time.Time.Compare)))
}

// update does everything that the reports and the time call for.
func (d *daemon) update(ctx context.Context) (ready bool, problems []error) {
	for _, s := range d.subscriptions {
		if !time.Now().Before(s.spared) {
			s.spared = time.Time{}
		}
	}
	newest := newPlan(d.outputs, d.viewWith(func(*subscription) bool { return true }))
	d.subscribe(ctx, newest)
	if d.writing.Ready(time.Now()) {
		d.write(newest)
	}
	if !newest.waiting {
		d.unsubscribe(newest)
	}
	d.startActions(ctx)
	unlinked := d.checkLinks()
	d.updateUses()
	if !d.pruneAt.IsZero() && time.Now().After(d.pruneAt) {
		d.pruneAt = time.Time{}
		if err := d.volume.Prune(); err != nil {
			d.log("failed to remove replaced files: %v", err)
		}
	}

	ready, problems = d.current, slices.Concat(unlinked, d.recordLocalChanges(), newest.problems)
	for _, s := range d.needed(newest) {
		if s.err != nil {
			variable := d.referrerOf(s, func(o *output) *rendering { return newest.renderings[o] })
			problems = append(problems, referredBy(variable, fmt.Errorf("%s: %w", s.Path, s.err)))
		}
		ready = ready && !s.denied
	}
	if d.writeErr != nil {
		problems = append(problems, fmt.Errorf("failed to write the files: %w", d.writeErr))
	}
	for _, a := range d.actions {
		if a.err != nil {
			problems = append(problems, fmt.Errorf("%s: %w", a, a.err))
		}
	}
	return ready, problems
}

// leases returns all that the agent has got and that may be valid.
func (d *daemon) leases() []*client.Lease {
	for _, s := range d.subscriptions {
		d.retire(s.latest)
		d.retire(s.applied)
	}
	return d.former
}
