package collect

import (
	"fmt"
	"iter"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// once returns a fact, which a run reads only the first time. Items must not modify it.
func once[T any](it *item, key string, read func() (T, error)) (T, error) {
	stored, _ := it.facts.LoadOrStore(key, sync.OnceValues(func() (any, error) { return read() }))
	value, err := stored.(func() (any, error))()
	fact, _ := value.(T)
	return fact, err
}

// failed turns an error into a gap, and reports whether there was one.
func (it *item) failed(namespace, what string, err error) bool {
	if err == nil {
		return false
	}
	if fault.Is(err, fault.Unavailable) || fault.Is(err, fault.Sealed) {
		it.interrupted.Store(true)
	}
	if fault.Is(err, fault.Internal) {
		it.Host.Logger().Error("cannot collect evidence", "item", it.Name, "cause", fault.Detail(err))
	}
	it.gap(namespace, "Cannot read %s: %s.", what, strings.TrimSuffix(fault.From(err).Msg, "."))
	return true
}

var errNeedsApproval = fault.New(fault.Denied, "the request needs an approval")

// send sends a request as the author.
func send[Out proto.Message](it *item, namespace string, verb engine.Verb, path string, in proto.Message) (Out, error) {
	response, err := it.Read(it.ctx, it.Caller, namespace, verb, path, in)
	out, expected := response.(Out)
	if err == nil && !expected {
		return out, errNeedsApproval
	}
	return out, err
}

// request is send for a whole response, which the run keeps. The input may be nil.
func request[Out proto.Message](it *item, namespace string, verb engine.Verb, path string, in proto.Message) (Out, error) {
	if in == nil {
		in = new(conclavev1.CallRequest)
	}
	return once(it, fmt.Sprintln(namespace, verb, path, in), func() (Out, error) {
		out, err := send[Out](it, namespace, verb, path, in)
		if page, ok := any(out).(interface{ GetNextAfter() string }); ok && page.GetNextAfter() != "" {
			return out, fault.New(fault.Denied, "a policy limits the length of the list")
		}
		return out, err
	})
}

// read returns nil after it has noted a gap.
func read[Out proto.Message](it *item, namespace, path string, in proto.Message) Out {
	out, err := request[Out](it, namespace, engine.Read, path, in)
	it.failed(namespace, path, err)
	return out
}

// readOptional is read for a setting of the cluster that may not exist.
func readOptional[Out proto.Message](it *item, path string) (out Out, absent bool) {
	out, err := request[Out](it, "", engine.Read, path, nil)
	if absent = fault.Is(err, fault.NotFound); !absent {
		it.failed("", path, err)
	}
	return out, absent
}

// readEach lists a directory and yields what it can read of it, by name.
func readEach[Out proto.Message](it *item, namespace, directory string) iter.Seq2[string, Out] {
	return func(yield func(string, Out) bool) {
		names, err := request[*conclavev1.NameList](it, namespace, engine.List, directory, nil)
		it.failed(namespace, directory, err)
		for _, name := range names.GetKeys() {
			out, err := request[Out](it, namespace, engine.Read, directory+"/"+name, nil)
			deleted := fault.Is(err, fault.NotFound)
			if !deleted && !it.failed(namespace, directory+"/"+name, err) && !yield(name, out) {
				return
			}
		}
	}
}

// permitted authorizes what an item reads directly from the state, by the endpoint that shows the
// same. It notes a gap if the author lacks the permission.
func (it *item) permitted(namespace string, capability policy.Capability, endpoint string) bool {
	q := policy.Question{Path: path.Join(namespace, endpoint), Capability: capability, Now: it.Now}
	allowed := it.Caller.ACL.Decide(&q).Allowed && !it.Caller.LimitedToVault(capability, q.Path, it.Now)
	if !allowed {
		it.gap(namespace, "The author lacks the permission %s on %s.", strings.Join(capability.Words(), " and "), endpoint)
	}
	return allowed
}

// view calls do with the state of a namespace, while the keys are in use. Do must send no request.
func (it *item) view(namespace string, do func(v *state.View) error) error {
	return domain.Read(it.Host, func(root *state.View) error {
		at, err := state.Within(root, namespace)
		if err != nil {
			return err
		}
		if at.Closed != nil {
			return at.Closed
		}
		return do(at.View())
	})
}

// viewOnce returns a fact that is computed from the state of a namespace.
func viewOnce[T any](it *item, name, namespace string, compute func(*state.View) (T, error)) (T, error) {
	return once(it, name+" "+namespace, func() (fact T, err error) {
		err = it.view(namespace, func(v *state.View) (err error) {
			fact, err = compute(v)
			return err
		})
		return fact, err
	})
}

// namespaces returns the paths of all open namespaces. The others are a gap.
func (it *item) namespaces() (paths []string) {
	scope, err := viewOnce(it, "namespaces", "", func(root *state.View) (*inventory.Scope, error) { return it.Inventory.ScopeOf(root, nil, true) })
	if it.failed("", "the namespaces", err) {
		return nil
	}
	for _, text := range scope.NotCovered {
		it.gap("", "%s", text)
	}
	for _, space := range scope.Spaces {
		paths = append(paths, strings.TrimSuffix(space.Prefix, "/"))
	}
	return paths
}

// mounts yields the secrets engines and auth methods of a namespace, by path.
func (it *item) mounts(namespace string) iter.Seq2[string, *mount.Mount] {
	table, err := viewOnce(it, "mounts", namespace, it.Mounts.Table)
	return func(yield func(string, *mount.Mount) bool) {
		if it.failed(namespace, "the mounts", err) {
			return
		}
		for _, at := range slices.Sorted(maps.Keys(table.ByPath)) {
			if !yield(at, table.ByPath[at]) {
				return
			}
		}
	}
}

func (it *item) journal(namespace, kind string, since time.Time) (entries []*journal.Entry) {
	it.failed(namespace, "the journal", it.view(namespace, func(v *state.View) (err error) {
		if !journal.Complete(v, kind, since) {
			it.gap(namespace, "There were too many changes of the kind %s, and only the newest are listed.", kind)
		}
		entries, err = journal.Since(v, kind, since)
		return err
	}))
	return entries
}

// noteLoss says if the period has a restore or failover, which can have lost what an item lists.
func (it *item) noteLoss(what string) {
	it.failed("", "the lost writes", it.view("", func(root *state.View) error {
		l, err := readers.LostSince(root, it.Now, it.Since)
		if l != nil {
			it.gap("", "A %s has lost the writes %s, so %s can be missing. The audit log has them.", l.Cause, hold.Period(l), what)
		}
		return err
	}))
}

const (
	searchPage = 1000
	// maxSearches bounds the pages of one search, which each node can take seconds for.
	maxSearches = 4
)

// search returns the records of the period at a path from the audit logs of all nodes, the oldest
// first. If there are too many, it returns the newest, and the time before which it has none.
func (it *item) search(at string, selection *conclavev1.AuditSearchRequest) (all []*conclavev1.AuditEntry, cutOff time.Time) {
	q := proto.CloneOf(selection)
	q.Since, q.Limit = timestamppb.New(it.Since), searchPage
	for range maxSearches {
		found := it.searchPage(at, q)
		all = slices.Concat(found.GetEntries(), all)
		if q.Until = found.GetNextUntil(); !timeOf(q.Until).After(it.Since) {
			return all, time.Time{}
		}
	}
	return all, timeOf(q.Until)
}

func (it *item) searchPage(at string, q *conclavev1.AuditSearchRequest) *conclavev1.AuditSearchResponse {
	found := read[*conclavev1.AuditSearchResponse](it, "", path.Join("sys/audit-search", at), q)
	for _, g := range found.GetGaps() {
		if g.Before == nil {
			it.unreachable(g.Node, g.Reason)
		} else {
			it.gap("", "The audit records of the node %s before %s are incomplete: %s.", g.Node, span.Date(timeOf(g.Before)), g.Reason)
		}
	}
	if n := found.GetNamespacesLeftOut(); n > 0 && q.AllNamespaces {
		it.gap("", "The author may not search the audit records of %s.", count(int(n), "namespace"))
	}
	return found
}
