package variables

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	resolver "github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// maxLeaked bounds the names of a request, and maxMarked the fields that one transaction marks.
const maxLeaked, maxMarked = 200, 500

// leak is one run of "env leaked". See docs/internals/design/secrets.md#leaks.
type leak struct {
	*request
	in    *conclavev1.LeakRequest
	out   *conclavev1.LeakReport
	query *resolver.Query
	home  reference.Place
	// places begin with the sources.
	places  []resolver.Copy
	sources int
	values  [][]byte
	// earlier are the secrets whose marks change for an earlier or deleted version.
	earlier []resolver.Copy
	// sieve passes the work of the search for copies on to the search for holders.
	sieve *resolver.Sieve
}

func (r *request) authorizeLeak(in *conclavev1.LeakRequest) (config, error) {
	c, err := r.find(r.call.Param("environment"))
	if err != nil {
		return c, err
	}
	if err := r.imply(impact.Reveal, c, engine.Read, "data", new(conclavev1.GetRequest)); err != nil {
		return c, err
	}
	if !in.DryRun {
		r.subjects = append(r.subjects, engine.Subject{Action: markAction(in.Undo), Path: c.path()})
	}
	switch {
	case len(in.Names) == 0 || len(in.Names) > maxLeaked:
		return c, invalid("name 1 to %d variables", maxLeaked)
	case in.Undo:
		return c, inventory.CheckReason(in.Reason)
	case in.Reason != "":
		return c, invalid("a reason applies only to undo")
	}
	return c, nil
}

func (s *Store) leaked(ctx context.Context, call *engine.Call, in *conclavev1.LeakRequest) (*conclavev1.LeakReport, error) {
	r := s.begin(call)
	c, err := r.authorizeLeak(in)
	if err != nil {
		return nil, err
	}
	l := &leak{request: r, in: in, out: new(conclavev1.LeakReport), query: s.Variables.For(call), home: reference.Place{Mount: c.mountPath, Path: c.name()}}
	if err := l.findSources(c); err != nil {
		return nil, err
	}
	home, err := l.query.ItemAt(l.home)
	if err != nil {
		return nil, err
	}
	if allowed, path := r.mayChangeMark(home, in.Undo); !allowed {
		return nil, s.Policies.Lacks(r.tx.View, r.caller, policy.Question{Path: path, Capability: policy.Update, Now: call.Now})
	}
	if err := l.findCopies(ctx); err != nil {
		return nil, err
	}
	if err := l.findEarlier(ctx, home); err != nil {
		return nil, err
	}
	if l.out.Basis = l.basis(); in.Basis != "" && in.Basis != l.out.Basis {
		return nil, fault.New(fault.Conflict, "somebody has changed one of these secrets meanwhile; try again")
	}
	if err := l.report(ctx); err != nil {
		return nil, err
	}
	if in.Undo && !slices.ContainsFunc(l.out.Places, func(p *conclavev1.LeakReport_Place) bool { return p.Skipped == "" }) {
		if m, err := l.query.MarkedAt(l.home); err != nil || !hasUndoable(m, l.values) {
			return nil, cmp.Or[error](err, fault.New(fault.Precondition, "nothing can be undone in %s: %s", l.out.Places[0].Path, l.out.Places[0].Skipped))
		}
	}
	if in.DryRun {
		return l.out, nil
	}
	if in.Undo {
		call.AuditList("variables_unmarked", in.Names)
		call.Audit("dismissal_reason", in.Reason)
		call.Narrate("removed the leak mark of %s in %s", strings.Join(access.Sorted(in.Names), ", "), c)
		call.DescribeChange("removed the leak mark of %s", strings.Join(access.Sorted(in.Names), ", "))
	} else {
		call.AuditList("variables_leaked", in.Names)
		call.Narrate("marked %s in %s as leaked", strings.Join(access.Sorted(in.Names), ", "), c)
		call.DescribeChange("marked %s as leaked", strings.Join(access.Sorted(in.Names), ", "))
	}
	return l.out, l.commit(home)
}

func (l *leak) findSources(c config) error {
	var all []reference.Variable
	if l.versionOf(c) > 0 {
		own, err := l.Variables.Exempt(l.tx, l.call.Now, guard.Bookkeeping).Open(l.home, 0) // the request can have an approval
		if err != nil {
			return err
		}
		all = l.query.Resolve(l.home, own.Content)
	}
	for _, name := range access.Sorted(l.in.Names) {
		i := slices.IndexFunc(all, func(v reference.Variable) bool { return v.Name == name })
		if i < 0 { // it can be a pasted value
			return fault.New(fault.NotFound, "name %d is not a variable of %s; see '%s'", slices.Index(l.in.Names, name)+1, c, c.scope().Command("env list"))
		}
		sources, err := leakedSources(all[i])
		if err != nil {
			return err
		}
		for _, s := range sources {
			item, err := l.query.ItemAt(s.Place)
			if err != nil {
				return err
			}
			l.add(resolver.Copy{Place: s.Place, Item: item, Field: s.Field, Values: s.Credentials})
			l.values = append(l.values, s.Credentials...)
		}
	}
	l.sources = len(l.places)
	return nil
}

// leakedSources treats a variable without credentials as one, because the caller says so.
func leakedSources(v reference.Variable) ([]reference.Source, error) {
	if v.Err != nil {
		return nil, fault.New(fault.Precondition, "%s; fix that first, or mark the target with 'conclave rotation now --compromised'", v.Err)
	}
	if i := slices.IndexFunc(v.Sources, reference.Source.Issued); i >= 0 {
		return nil, fault.New(fault.Precondition, "each program has its own %s, so there is no stored value to mark; ask an operator to revoke what %s has issued, with 'conclave breakglass'", v.Name, v.Sources[i].Place)
	}
	if all := resolver.Exposed(v); len(all) > 0 {
		return all, nil
	}
	s, value := v.Sources[0], bytes.TrimSpace([]byte(v.Value))
	if len(value) == 0 {
		return nil, fault.New(fault.Precondition, "%s is empty, so it has nothing to mark", v.Name)
	}
	if last := v.Sources[len(v.Sources)-1]; last.Value == v.Value && !last.Static {
		s = last
	}
	s.Credentials = [][]byte{value}
	return []reference.Source{s}, nil
}

func (l *leak) add(c resolver.Copy) {
	isSame := func(p resolver.Copy) bool { return p.Item.Key == c.Item.Key && (p.Field == c.Field || c.Field == "") }
	if !slices.ContainsFunc(l.places[:min(len(l.places), maxMarked)], isSame) {
		l.places = append(l.places, c)
	}
}

// search runs outside the transaction, so that no write to another secret repeats it.
func (l *leak) search(ctx context.Context, what string, find func(context.Context, *resolver.Query) ([]resolver.Copy, error)) ([]resolver.Copy, error) {
	namespace, now, remote := l.tx.View.Namespace(), l.call.Now, l.remote()
	question := sha256.Sum256(bytes.Join(l.values, []byte{0}))
	type result struct {
		copies []resolver.Copy
		sieve  *resolver.Sieve
	}
	found, err := engine.Ask(ctx, l.call, what+string(question[:]), func(ctx context.Context) (found result, err error) {
		err = domain.Read(l.Host, func(root *state.View) (err error) {
			in, open := root.In(namespace)
			if !open {
				return state.ErrNamespaceSealed
			}
			q := l.Variables.As(in.Begin(false), now, l.caller, l.from, remote)
			found.copies, err = find(ctx, q)
			found.sieve = q.Sieve
			return err
		})
		return found, err
	})
	if _, pending := err.(*engine.Pending); pending {
		return nil, err
	} else if err != nil {
		l.out.Notes = append(l.out.Notes, "The search for "+what+" is incomplete: "+fault.From(err).Msg+".")
	}
	if found.sieve != nil {
		l.sieve = found.sieve
	}
	return found.copies, nil
}

func (l *leak) findCopies(ctx context.Context) error {
	found, err := l.search(ctx, "copies", func(ctx context.Context, q *resolver.Query) ([]resolver.Copy, error) {
		q.Sieve = resolver.NewSieve(l.values)
		return q.Copies(ctx, l.values)
	})
	if err != nil {
		return err
	}
	for _, c := range found {
		tx := l.tx
		if len(l.places) >= maxMarked {
			tx = tx.View.Begin(false)
		}
		if c.Item, err = l.Inventory.FindKey(tx, l.call.Now, c.Item.Key); err != nil {
			return err
		} else if c.Item != nil {
			l.add(c)
		}
	}
	return nil
}

// findEarlier only names the secrets of other environments, where a mark would confirm a guess.
func (l *leak) findEarlier(ctx context.Context, home *inventory.Item) error {
	wanted := map[string]resolver.Matcher{home.Owner: resolver.Matching(l.values)}
	found, err := l.search(ctx, "earlier versions", func(ctx context.Context, q *resolver.Query) ([]resolver.Copy, error) {
		return q.EarlierCopies(ctx, func(s reference.Scope) resolver.Matcher { return wanted[s.Owner] })
	})
	l.out.Notes = append(l.out.Notes, "Earlier versions were searched only for values that look random, in the team's secrets that you can change.")
	for _, c := range found {
		if !l.allowMark(c.Item, l.in.Undo) { // a mere reader must learn nothing about a deleted version
			continue
		}
		note := "An earlier or deleted version of " + c.Item.Path + " has the value"
		if len(l.places)+len(l.earlier) < maxMarked && (l.in.Undo || c.Item.Environment == home.Environment) {
			l.earlier = append(l.earlier, c)
		} else {
			note += ", and gets no mark; do not restore it"
		}
		l.out.Notes = append(l.out.Notes, note+".")
	}
	return err
}

func (l *leak) basis() string {
	sum := sha256.New()
	for _, p := range l.places {
		fmt.Fprintln(sum, p.Item.Key, p.Field, l.tx.View.RevisionOf(p.Item.Key))
	}
	return hex.EncodeToString(sum.Sum(nil)[:8])
}

func hasUndoable(m inventory.MarkedValues, values [][]byte) bool {
	return slices.ContainsFunc(values, func(value []byte) bool { return m.Has(value) && !m.IsPermanent(value) })
}

// skips says why the mark of a place stays as it is, or returns "".
func (l *leak) skips(i int) (string, error) {
	p := l.places[i]
	if i >= maxMarked {
		return fmt.Sprintf("a request covers at most %d places", maxMarked), nil
	}
	m, err := l.query.MarkedAt(p.Place)
	isMarkedAsWhole := p.Item.Compromised != nil && !m.TracksFields()
	switch isSource := func(s resolver.Copy) bool { return s.Place == p.Place }; {
	case err != nil:
		return "", err
	case l.in.Undo && (slices.ContainsFunc(p.Values, m.IsPermanent) || isMarkedAsWhole):
		return "only an operator can remove this mark, with 'conclave inventory dismiss'", nil
	case l.in.Undo && !hasUndoable(m, p.Values):
		return "\"env leaked\" has not marked this value", nil
	case p.Place != l.home && !l.allowMark(p.Item, l.in.Undo):
		return "you cannot change it", nil
	case p.Guessable && !l.in.Undo && !slices.ContainsFunc(l.places[:l.sources], isSource):
		return "the value is short, and can be equal by chance", nil
	}
	return "", nil
}

// repeatMark records the request that marks a variable again if this one is lost.
func (r *request) repeatMark(app, name string) {
	r.call.RepeatAs(engine.Write, "/"+withdrawal.LeakPath(app), "names", name)
}

// repeatMarks returns the keys of the secrets that it has covered. A copy needs its own request,
// because an earlier state can have the value only there.
func (l *leak) repeatMarks(home *inventory.Item) map[string]bool {
	if l.in.Undo {
		return nil
	}
	covered := map[string]bool{home.Key: true}
	for _, name := range access.Sorted(l.in.Names) {
		l.repeatMark(path.Dir(l.home.Path), name)
	}
	for i, p := range l.places {
		switch shown := l.out.Places[i]; {
		case i < l.sources:
			covered[p.Item.Key] = true
		case shown.Skipped == "" && shown.App != "":
			covered[p.Item.Key] = true
			l.repeatMark(shown.App, p.Field)
		}
	}
	return covered
}

// commit puts the values of a source that the caller cannot change into the environment's mark.
func (l *leak) commit(home *inventory.Item) error {
	items, values := map[string]*inventory.Item{}, map[string][][]byte{}
	for i, p := range l.places {
		skipped := l.out.Places[i].Skipped != ""
		if !skipped {
			items[p.Item.Key], values[p.Item.Key] = p.Item, append(values[p.Item.Key], p.Values...)
		}
		if i < l.sources && (skipped || l.in.Undo) {
			items[home.Key], values[home.Key] = home, append(values[home.Key], p.Values...)
		}
	}
	repeatable := l.repeatMarks(home)
	for key, item := range items {
		var err error
		if l.in.Undo {
			err = l.Inventory.UnmarkValues(l.call, item, values[key], l.caller.Name, l.in.Reason)
		} else {
			err = l.Inventory.MarkValues(l.tx, l.call.Now, item, inventory.Leak{Values: values[key], By: l.caller.Name, Undoable: true, Repeatable: repeatable[key]})
		}
		if err != nil {
			return err
		}
	}
	for _, c := range l.earlier {
		var err error
		if l.in.Undo {
			err = l.Inventory.UnmarkValues(l.call, c.Item, c.Values, l.caller.Name, l.in.Reason)
		} else {
			err = l.Inventory.MarkEarlier(l.tx, l.call.Now, c.Item.Key, inventory.Leak{Values: c.Values, By: l.caller.Name, Undoable: true})
		}
		if err != nil {
			return err
		}
	}
	return nil
}
