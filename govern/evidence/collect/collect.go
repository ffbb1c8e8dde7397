// Package collect evaluates the evidence items.
//
// An item reads the cluster's own endpoints with the permissions of the pack's author. Whatever it
// cannot read becomes a gap, and an item with a gap is never met
// (docs/internals/design/governance.md#evidence).
package collect

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/govern/machine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Sources are what evidence is read from. All fields are required.
type Sources struct {
	Host       domain.Host
	Mounts     *mount.Router
	Inventory  *inventory.Store
	Identities *identity.Store
	Backups    *backup.Store
	Effective  *effective.Store
	Machines   *machine.Store
	// Read sends a read or list request for a caller.
	Read func(ctx context.Context, as *access.Caller, namespace string, verb engine.Verb, path string, in proto.Message) (proto.Message, error)
	// Log and Retention are this node's.
	Log       *audit.Log
	Retention audit.Retention
}

// Run is one look at the cluster. It reads each fact once, and can evaluate several frameworks. Its
// methods must not be called while the keys are in use.
type Run struct {
	*Sources
	Caller     *access.Caller
	Since, Now time.Time
	// Checkpoint is what the nodes verify their audit logs against.
	Checkpoint *audit.ClusterCheckpoint

	// facts maps a key to the func() (any, error) that reads a fact once.
	facts       sync.Map
	interrupted atomic.Bool
}

// Interrupted reports whether a gap was due to an unavailable node, so that a later run may know
// more.
func (r *Run) Interrupted() bool { return r.interrupted.Load() }

// definition is an evidence item.
type definition struct {
	name, title string
	// describe runs after the criteria. It adds the item's limits, and tables that no check needs.
	describe func(*item)
	criteria []criterion
}

// definitions are in the order of the report.
var definitions = []definition{
	inventoryItem, cryptographyItem, keyManagementItem, rotationItem, acceptedRisksItem, custodiansItem, accessItem,
	separationItem, authenticationItem, auditItem, revocationItem, backupsItem, erasureItem,
}

// Items returns the names of all items.
func Items() (names []string) {
	for _, d := range definitions {
		names = append(names, d.name)
	}
	return names
}

// Evaluate returns the items of a framework. They run concurrently, because several of them wait
// for a node that is down.
func (r *Run) Evaluate(ctx context.Context, f *conclavev1.EvidenceFramework) *evidencepack.Pack {
	p := new(evidencepack.Pack)
	var running sync.WaitGroup
	for _, d := range definitions {
		it := r.newItem(ctx, d)
		for _, c := range f.Controls {
			if slices.Contains(c.Items, d.name) {
				it.Controls = append(it.Controls, evidencepack.Control{ID: c.Id, Summary: c.Summary})
			}
		}
		if len(it.Controls) == 0 {
			continue
		}
		it.pack, it.want, p.Items = p, f.Thresholds, append(p.Items, it.Item)
		running.Go(func() {
			for _, c := range d.criteria {
				it.evaluate(c)
			}
			it.run(d.describe)
			it.Conclude()
		})
	}
	running.Wait()
	return p
}

// item is an item while it is evaluated.
type item struct {
	*Run
	*evidencepack.Item
	ctx  context.Context
	want *conclavev1.EvidenceThresholds
	pack *evidencepack.Pack
	// noted has the gaps so far.
	noted map[string]bool
}

func (r *Run) newItem(ctx context.Context, d definition) *item {
	return &item{Run: r, ctx: ctx, noted: map[string]bool{}, Item: &evidencepack.Item{
		Name: d.name, Title: d.title, Violations: []evidencepack.Violation{}, Gaps: []string{}, Limits: []string{},
	}}
}

func (it *item) run(step func(*item)) {
	defer func() { // the daily job would otherwise stop one leader after the other
		if p := recover(); p != nil {
			it.failed("", "this item", fault.Caught(p))
		}
	}()
	step(it)
}

func (it *item) table(name, title string, columns ...string) *evidencepack.Table {
	t := evidencepack.NewTable(name, title, columns...)
	it.Tables = append(it.Tables, t)
	return t
}

// checkEach checks objects, and gives each a row that is made only when a pack is written. It is
// for tables that grow with the number of secrets.
func checkEach[T any](t *evidencepack.Table, objects iter.Seq[T], check func(T), row func(T) []string) {
	examined := 0
	for object := range objects {
		check(object)
		examined++
	}
	t.Generate(examined, func(yield func([]string) bool) {
		objects(func(object T) bool { return yield(row(object)) })
	})
}

// violation notes an object that fails a check. Fix is a command without "conclave".
func (it *item) violation(namespace, object, problem, fix string) {
	it.risk(namespace, object, problem, fix, nil)
}

// risk is violation for an object that may have an exception.
func (it *item) risk(namespace, object, problem, fix string, e *exception) {
	if namespace != "" {
		fix += " --namespace " + advice.Quote(namespace)
	}
	v := evidencepack.Violation{Namespace: namespace, Object: object, Problem: problem, Fix: "conclave " + fix}
	switch {
	case e == nil:
	case it.want.RejectExceptions:
		v.Problem += " It has an exception, but this framework accepts none."
	default:
		v.Accepted = e.String()
	}
	it.Violations = append(it.Violations, v)
}

// nodeViolation is one that no command fixes.
func (it *item) nodeViolation(node, problem, fix string) {
	it.Violations = append(it.Violations, evidencepack.Violation{Object: "node " + node, Problem: problem, Fix: fix})
}

func (it *item) gap(namespace, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if namespace != "" {
		text = "Namespace " + namespace + ": " + text
	}
	if !it.noted[text] {
		it.noted[text], it.Gaps = true, append(it.Gaps, text)
	}
}

// unreachable is the gap that a node leaves.
func (it *item) unreachable(node, why string) {
	it.interrupted.Store(true)
	it.gap("", "The node %s is not covered: %s.", node, why)
}

func (it *item) notCovered(sentences ...string) { it.Limits = append(it.Limits, sentences...) }

// olderThan reports whether a time is more than a number of seconds ago. The zero time always is.
func (it *item) olderThan(t time.Time, limit uint64) bool { return it.Now.Sub(t) > seconds(limit) }
