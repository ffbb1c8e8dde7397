package collect

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/advice"
)

var separationItem = definition{"separation", "Separation of environments", (*item).separation, []criterion{
	{
		text:  "No identity reaches the secrets of more than one environment, or of another environment than its own.",
		check: (*item).checkCrossings,
	},
}}

func (it *item) checkCrossings() int {
	t, environments := it.table("environments", "Environments", "namespace", "environment", "credentials"), map[string]bool{}
	for _, namespace := range it.namespaces() {
		counts := it.countBy(namespace, "environment", func(c *inventory.Item) string { return c.Environment })
		for _, name := range slices.Sorted(maps.Keys(counts)) {
			environments[name] = true
			t.Add(namespace, name, strconv.Itoa(counts[name]))
		}
	}
	if len(environments) < 2 && len(it.Gaps) == 0 {
		it.gap("", "The cluster has credentials of %s, so it cannot show a separation.", count(len(environments), "environment"))
	}
	t = it.table("crossings", "Identities that reach across environments", "namespace", "identity", "environments", "administrator", "examples")
	for _, c := range analyze(it, "crossings", "sys/access/crossings", (*effective.Graph).Crossings) {
		t.Add(c.Namespace, c.Identity, list(c.Environments), yesNo(c.Administrator), strings.Join(c.Examples, "; "))
		it.risk(c.Namespace, c.Identity, "It reaches "+list(c.Environments)+".", "access what "+advice.Quote(c.Identity), exceptionOf(c.Exception, c.Exception != nil))
	}
	return len(environments)
}

func (it *item) separation() {
	it.notCovered("Whether the labels are correct, and access to copies in other stores.")
}

// crossingExceptions returns those of a namespace that are in force.
func (it *item) crossingExceptions(namespace string) (inForce []*conclavev1.AccessException) {
	if !it.permitted(namespace, policy.Read, "sys/access/crossings") {
		return nil
	}
	all, err := viewOnce(it, "exceptions", namespace, func(v *state.View) ([]*conclavev1.AccessException, error) { return effective.Exceptions(v, it.Now) })
	it.failed(namespace, "the exceptions for environments", err)
	for _, e := range all {
		if e.ApprovedBy != "" && timeOf(e.Expires).After(it.Now) {
			inForce = append(inForce, e)
		}
	}
	return inForce
}
