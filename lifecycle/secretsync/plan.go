package secretsync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/iam/idtoken"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

const (
	// A page of a plan has the copies that were read within planTime, and at most planPage.
	planPage = 200
	planTime = 8 * time.Second
	// planReads is the number of concurrent reads.
	planReads = 8
)

func (s *Store) plan(ctx context.Context, call *engine.Call, in *conclavev1.SyncPlanRequest) (*conclavev1.SyncPlan, error) {
	c, out, err := s.planned(ctx, call, in)
	if err != nil {
		return nil, err
	}
	tasks, more, err := c.page(in.After, int(min(cmp.Or(in.Limit, planPage), planPage)))
	if err != nil {
		return nil, err
	}
	page, err := engine.Ask(ctx, call, "plan", func(ctx context.Context) (*conclavev1.SyncPlan, error) {
		steps, err := s.preview(ctx, c.tx.View.Namespace(), c.Sync, tasks)
		if out.Steps = steps; err == nil && (more || len(steps) < len(tasks)) {
			out.NextAfter = new(tasks[len(steps)-1].cursor())
		}
		return out, err
	})
	if fault.Is(err, fault.Precondition) && c.Settings.Destination.IdentityToken {
		issuer, subject, _ := idtoken.FederatedIdentity(c.tx.View, c.client())
		err = fault.New(fault.Precondition, "%s; the store must trust the issuer %s with the subject %s", err, issuer, subject)
	}
	return page, err
}

// planned returns the sync that a request asks about, and its plan without steps.
func (s *Store) planned(ctx context.Context, call *engine.Call, in *conclavev1.SyncPlanRequest) (*scope, *conclavev1.SyncPlan, error) {
	tx := state.Whole(call.Tx)
	y, err := load(tx, call.Path)
	if in.Sync != nil {
		y, err = s.propose(ctx, call, in.Sync)
	} else if err == nil { // a plan compares values, so it covers only what its caller may read
		err = s.adoptCaller(ctx, call, y)
	}
	if err != nil {
		return nil, nil, err
	}
	y.previewing = y.previewing || in.TakeOver
	out := new(conclavev1.SyncPlan)
	c, err := s.inspect(call, y)
	if err != nil || in.After != "" {
		return c, out, err
	}
	found, err := c.review()
	if err == nil {
		err = c.checkAccount(ctx, call)
	}
	if err != nil {
		return nil, nil, err
	}
	if y.previewing {
		shown, err := c.offered(found.selected)
		if err != nil {
			return nil, nil, err
		}
		out.TakeOver = shown.token()
	}
	left, err := c.leftUnmanaged(found.selected)
	if out.NotCovered = c.notCovered(found); left > 0 {
		const format = "Unmanaged copies that will not be updated (see 'conclave sync copies' and --take-over): %d."
		out.NotCovered = append(out.NotCovered, fmt.Sprintf(format, left))
	}
	return c, out, err
}

// leftUnmanaged counts the copies of these secrets, in any store, that stay without a sync.
func (c *scope) leftUnmanaged(names []string) (n int, _ error) {
	for _, name := range names {
		records, err := copies.RecordsOf(c.tx, c.Mount+name)
		if err != nil {
			return 0, err
		}
		records = slices.DeleteFunc(records, func(r copies.Record) bool { return !r.Exists || r.Sync != "" })
		if len(records) == 0 {
			continue
		}
		tasks, err := c.tasks(name)
		if err != nil {
			return 0, err
		}
		for _, r := range records {
			if !slices.ContainsFunc(tasks, func(t *task) bool { return t.ID == r.ID }) {
				n++
			}
		}
	}
	return n, nil
}

// cursor can end a page within a secret, which may have more fields than a store lets one read.
func (t *task) cursor() string { return t.ID + ":" + t.secret }

func (c *scope) page(after string, limit int) (page []*task, more bool, err error) {
	lastID, lastSecret, _ := strings.Cut(after, ":")
	names := c.names(c.tx.View)
	first, _ := slices.BinarySearch(names, lastSecret)
	for _, name := range names[first:] {
		tasks, err := c.tasks(name)
		if err != nil {
			return nil, false, err
		}
		tasks = tasks[slices.IndexFunc(tasks, func(t *task) bool { return t.ID == lastID })+1:]
		if page = append(page, tasks...); len(page) > limit {
			return page[:limit], true, nil
		}
	}
	return page, false, nil
}

// preview returns the steps of the first tasks: at least one, if there are tasks.
func (s *Store) preview(ctx context.Context, namespace string, y Sync, tasks []*task) ([]*conclavev1.SyncPlan_Step, error) {
	l, err := s.connect(namespace, y)
	if err != nil {
		return nil, err
	}
	defer l.connection.Close()
	ctx, cancel := context.WithTimeout(ctx, planTime)
	defer cancel()
	if len(tasks) == 0 {
		_, err := l.readPatiently(ctx, y.probeName(), "")
		return nil, y.unreadable(err)
	}
	steps, failures := make([]*conclavev1.SyncPlan_Step, len(tasks)), make([]error, len(tasks))
	for first := 0; first < len(tasks); first += planReads {
		var reads sync.WaitGroup
		end := min(first+planReads, len(tasks))
		for i := first; i < end; i++ {
			reads.Go(func() { steps[i], failures[i] = y.step(ctx, l, tasks[i]) })
		}
		reads.Wait()
		unavailable := slices.IndexFunc(failures, func(err error) bool { return fault.Is(err, fault.Unavailable) })
		switch {
		case unavailable > 0:
			return steps[:unavailable], nil
		case unavailable == 0:
			return nil, y.unreadable(failures[0])
		case first == 0 && !slices.Contains(failures[:end], nil): // the credentials, or only these names?
			if _, err := l.readPatiently(ctx, y.probeName(), ""); err != nil {
				return nil, y.unreadable(failures[0])
			}
		}
	}
	return steps, nil
}

// unreadable converts an error of the store, so that clients do not take it for the cluster's.
func (y Sync) unreadable(err error) error {
	switch {
	case err == nil:
		return nil
	case destination.Throttled(err):
		return &fault.Error{Kind: fault.Exhausted, Msg: "the store is throttling requests; try again later", After: planTime}
	}
	return fault.New(fault.Precondition, "cannot read from the destination: %s", y.describe(err, new(task)))
}

func (y Sync) step(ctx context.Context, l link, t *task) (step *conclavev1.SyncPlan_Step, err error) {
	v := t.decideLocally(true)
	if v == nil {
		var remote *destination.Remote
		if remote, err = l.readPatiently(ctx, t.Name, t.knownVersion()); err != nil {
			v = &verdict{copies.Failed, y.describe(err, t)}
		} else {
			v = new(y.decide(t, remote))
		}
	}
	step = &conclavev1.SyncPlan_Step{Action: v.action, Path: t.path, Name: t.Name, Detail: v.detail}
	if v.action == takeOver && y.Settings.Field != "" && t.Field != y.Settings.Field {
		step.Detail += "; --field does not apply, so it receives the same fields as before"
	}
	if v.action == copies.Current || v.action == forget || v.action == release {
		step.Action = "none"
	}
	return step, err
}
