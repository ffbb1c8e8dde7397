package collect

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

var inventoryItem = definition{"inventory", "Inventory", (*item).inventory, []criterion{
	{
		text:  "Every stored credential has an owner and an environment, and every versioned secret a class, unless a schedule has moved it out of a set of variables.",
		check: (*item).checkAllLabels,
	},
	{
		text:  "Each registered source was scanned recently.",
		check: (*item).checkAllSources,
	},
	{
		text:  "No finding that a scan has reported is unresolved.",
		check: (*item).checkAllFindings, metIfNone: true,
	},
}}

func (it *item) checkAllLabels() int {
	stored := it.table("credentials", "Credentials", "namespace", "path", "kind", "class", "owner", "environment", "sensitivity", "changed", "expires")
	outside := it.table("copies", "Copies in other stores, readable outside and not audited here", "namespace", "path", "store", "location", "name", "sync", "state")
	for _, namespace := range it.namespaces() {
		checkEach(stored, it.credentials(namespace), func(c *inventory.Item) { it.checkLabels(namespace, c) }, func(c *inventory.Item) []string {
			return []string{namespace, c.Path, c.Kind, c.Values()[0], c.Owner, c.Environment, c.Sensitivity, evidencepack.Stamp(c.Oldest), evidencepack.Stamp(c.Expires)}
		})
		it.listCopies(namespace, outside)
	}
	if stored.Len()+len(it.Gaps) == 0 {
		it.gap("", "The cluster stores no credentials.")
	}
	return stored.Len()
}

func (it *item) checkAllSources() int {
	t := it.table("sources", "Scanned sources", "namespace", "source", "owner", "last_scan", "by", "last_complete_scan")
	for _, namespace := range it.namespaces() {
		it.checkSources(namespace, t)
	}
	if t.Len()+len(it.Gaps) == 0 {
		it.gap("", "No source is registered, so secrets outside the cluster are unknown; see 'conclave findings source create'.")
	}
	return t.Len()
}

func (it *item) checkAllFindings() int {
	t := it.table("findings", "Secrets found outside the cluster", "namespace", "finding", "state", "class", "source", "place", "first_seen", "leak", "closed_by", "closure_reason")
	for _, namespace := range it.namespaces() {
		it.checkFindings(namespace, t)
	}
	return t.Len()
}

func (it *item) inventory() {
	it.notCovered("Leases, tokens, secrets without a readable version, cubbyholes and the credentials of auth methods.", "Repositories, hosts and images that are not registered as sources.",
		"Whether the issuer of an outdated finding still accepts its value.")
}

// listing is the inventory of a namespace, as far as the author sees it.
type listing struct {
	items []func() *inventory.Item
	// hidden counts the others by their mount.
	hidden     map[string]int
	unreadable []string
}

// credentials returns the stored credentials of a namespace. Unlike sys/inventory, it notices those
// that the author may not see.
func (it *item) credentials(namespace string) iter.Seq[*inventory.Item] {
	items := it.listed(namespace)
	return func(yield func(*inventory.Item) bool) {
		for _, item := range items {
			if !yield(item()) {
				return
			}
		}
	}
}

func (it *item) listed(namespace string) []func() *inventory.Item {
	if !it.permitted(namespace, policy.Read, "sys/inventory") {
		return nil
	}
	l, err := viewOnce(it, "inventory", namespace, func(v *state.View) (*listing, error) {
		l := &listing{hidden: map[string]int{}}
		return l, it.listCredentials(v, namespace, l)
	})
	if it.failed(namespace, "the inventory", err) {
		return nil
	}
	for _, at := range slices.Sorted(maps.Keys(l.hidden)) {
		it.gap(namespace, "The author may not read the metadata of %s in %s.", count(l.hidden[at], "credential"), at)
	}
	for _, at := range l.unreadable {
		it.gap(namespace, "The record of %s cannot be read.", at)
	}
	return l.items
}

func (it *item) listCredentials(v *state.View, namespace string, l *listing) error {
	viewer := inventory.ViewerOf(access.With(it.ctx, it.Caller, access.Called{From: strings.TrimPrefix(namespace+"/", "/")}), it.Now)
	for listed, err := range it.Inventory.Overview([]inventory.Space{{View: v}}, it.Now, inventory.Query{NoLeases: true, NoDomains: true, NoDeleted: true}) {
		c := listed.Item
		if c.Path == "" || it.ctx.Err() != nil {
			return cmp.Or(err, it.ctx.Err())
		}
		switch visible, _, _ := viewer.Sees(c); {
		case !visible:
			l.hidden[strings.TrimSuffix(c.Path, c.Name)]++
		case err != nil:
			l.unreadable = append(l.unreadable, c.Path)
		default:
			l.items = append(l.items, listed.Compact())
		}
	}
	return nil
}

// isIssued reports whether a kind is a certificate that only its holder has the key of.
func isIssued(kind string) bool {
	return kind == engine.KindCertificate || kind == engine.KindSSHCertificate
}

func (it *item) wasMovedOut(namespace string, c *inventory.Item) bool {
	keys, err := viewOnce(it, "scheduled secrets", namespace, rotation.MovedOut)
	return !it.failed(namespace, "the schedules", err) && keys[c.Key]
}

func (it *item) checkLabels(namespace string, c *inventory.Item) {
	versioned := c.Kind == engine.KindSecret && c.Version != 0
	var missing, flags []string
	require := func(lacks bool, label, flag string) {
		if lacks {
			missing, flags = append(missing, label), append(flags, flag)
		}
	}
	require(c.Owner == "", "owner", "--owner OWNER")
	require(c.Environment == "", "environment", "--env ENVIRONMENT")
	require(c.Class == 0 && versioned && !it.wasMovedOut(namespace, c), "class", "--class CLASS")
	if len(missing) == 0 || isIssued(c.Kind) {
		return
	}
	fix := "kv metadata put " + advice.Quote(c.Path)
	if !versioned {
		fix = "mount labels " + advice.Quote(strings.TrimSuffix(c.Path, "/"+c.Name))
	}
	it.violation(namespace, c.Path, "It has no "+strings.Join(missing, " and no ")+".", fix+" "+strings.Join(flags, " "))
}

func (it *item) checkSources(namespace string, t *evidencepack.Table) {
	const at = "sys/findings/sources"
	all, err := request[*conclavev1.FindingSources](it, namespace, engine.List, at, nil)
	if it.failed(namespace, at, err) {
		return
	}
	coverage, err := viewOnce(it, "coverage", namespace, func(v *state.View) ([]*findings.Coverage, error) { return findings.CoverageOf(v, it.Now) })
	if it.failed(namespace, at, err) {
		return
	}
	complete := map[string]time.Time{}
	for _, c := range coverage {
		complete[c.Source] = c.Complete
	}
	for _, s := range all.GetSources() {
		last := s.LastReport
		t.Add(namespace, s.Name, s.Owner, stamp(last.GetTime()), last.GetBy(), evidencepack.Stamp(complete[s.Name]))
		if limit := it.want.ScanIntervalSeconds; it.olderThan(complete[s.Name], limit) {
			it.violation(namespace, at+"/"+s.Name, "No complete scan has reported within "+duration(limit)+".", "scan --report "+advice.Quote(s.Name))
		}
	}
}

// findings returns those that are still there, are open leaks, or rest on a statement. Without
// sudo, their states are unknown.
func (it *item) findings(namespace string) *conclavev1.Findings {
	if !it.permitted(namespace, policy.Read|policy.Sudo, "sys/findings") {
		return nil
	}
	all := read[*conclavev1.Findings](it, namespace, "sys/findings", &conclavev1.FindingsRequest{State: "all"})
	return &conclavev1.Findings{NotCovered: all.GetNotCovered(), Findings: slices.DeleteFunc(slices.Clone(all.GetFindings()), func(f *conclavev1.Finding) bool {
		return f.State == "gone" && f.Leak == "closed" && f.Closure == nil
	})}
}

func placeOf(f *conclavev1.Finding) string {
	place := strings.TrimSpace(f.Target + " " + f.Place.GetPath())
	if line := f.Place.GetLine(); line != 0 {
		return fmt.Sprintf("%s:%d", place, line)
	}
	return place
}

func (it *item) checkFindings(namespace string, t *evidencepack.Table) {
	all := it.findings(namespace)
	for _, text := range all.GetNotCovered() {
		it.gap(namespace, "%s", text)
	}
	for _, f := range all.GetFindings() {
		t.Add(namespace, f.Id, f.State, f.Class, f.Source, placeOf(f), stamp(f.FirstSeen), f.Leak, f.Closure.GetClosedBy(), f.Closure.GetReason())
		if f.Leak != "closed" {
			problem := fmt.Sprintf("A scan of %s found a secret at %s (%s).", f.Source, placeOf(f), f.State)
			it.risk(namespace, "finding "+f.Id, problem, "findings show "+f.Id, it.findingException(f))
		}
	}
}

func (it *item) listCopies(namespace string, t *evidencepack.Table) {
	if !it.permitted(namespace, policy.Read, "sys/copies") {
		return
	}
	it.failed(namespace, "the copies in other stores", it.view(namespace, func(v *state.View) error {
		for c, err := range copies.All(v) {
			if err != nil {
				return err
			}
			t.Add(namespace, c.Path, c.Store, c.Location, c.Name, c.Sync, c.State)
		}
		return nil
	}))
}
