package breakglass

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/internal/order"
)

// The reasons for which an order leaves something out.
const (
	whyOlderNodes    = "older-nodes" // only in stored orders
	whySealed        = "sealed-namespace"
	whyNotCovered    = "not-covered"
	whyUnreadable    = "unreadable"
	whyReaders       = "incomplete-readers"
	whyNoEntity      = "no-entity"
	whyUnknownAuthor = "unknown-author"
	whyStillSending  = "still-sending"
	whyCopy          = "copied"
	whySameValue     = "same-value"
	whyCA            = "ca-certificate"
	whyNoLabel       = "missing-label"
	whyNoAction      = order.NoAction
	whyNoAccess      = order.NoAccess
	whyNotSelected   = order.NotSelected
)

// explanations are in the order in which a plan lists them.
var explanations = []struct{ reason, text string }{
	{whyOlderNodes, "Nodes with an older version do not block rotations, restores, changes of mounts, or grants by quarantined callers. " +
		"Before 0.3.0, they also do not suspend webhooks, disable the entities of selected tokens, or apply inherited labels. Finish the upgrade."},
	{whySealed, "Nothing in a sealed namespace is revoked or rotated. Propose the order again after it is unsealed."},
	{whyNotCovered, "The credentials of these mounts are unknown."},
	{whyUnreadable, "These records are damaged. Check them manually."},
	{whyReaders, "The record of readers is incomplete, so the order may miss callers or secrets. Check with 'conclave audit search'."},
	{whyNoEntity, "These tokens have no known entity, so the order cannot block a new login. Select their role, or the caller that created them."},
	{whyUnknownAuthor, "An earlier version did not record who wrote these webhooks and rotation policies, so they are not suspended. Review them."},
	{whyStillSending, "These rotation policies continue to send values to their webhooks. To stop one, pause or delete it."},
	{whyCopy, "These copies stay readable in other stores. Only rotating or deleting their secrets reaches them."},
	{whySameValue, "Other secrets can have a leaked value, and are not marked. Check them, and select them with path=."},
	{whyCA, "These CA certificates match, but revoking one invalidates every certificate below it. Check who has their keys. To revoke one, select it with serial= or path=."},
	{whyNoLabel, "These credentials lack a label that the selector uses. Label them or their mount, or select them by path."},
	{whyNoAction, "None of the order's actions applies to these credentials."},
	{whyNoAccess, "The selected callers do not hold these credentials, cannot read them, and are not known to have read them. Writes count only for variables."},
	{whyNotSelected, "The selector names other paths or labels, or no such caller."},
}

const wasReadDetail = "a selected caller has read it"

// excluded is what a search has left out for one reason.
type excluded struct {
	count int
	// read are listed before the others.
	read, others []*conclavev1.OrderTarget
	readCount    int
}

// exclude counts something that the order leaves out. Describe is called only if it is listed.
func (f *search) exclude(reason string, read bool, describe func() *conclavev1.OrderTarget) {
	x := f.excluded[reason]
	if x == nil {
		x = new(excluded)
		f.excluded[reason] = x
	}
	list := &x.others
	if x.count++; read {
		list, x.readCount = &x.read, x.readCount+1
	}
	if len(*list) < f.listed {
		*list = append(*list, describe())
	}
}

// isFull reports whether further exclusions for a reason are only counted.
func (f *search) isFull(reason string) bool {
	x := f.excluded[reason]
	return x != nil && len(x.others) >= f.listed
}

// omit is exclude for what is known already.
func (f *search) omit(reason string, in *space, kind, id, detail string) {
	f.exclude(reason, false, func() *conclavev1.OrderTarget {
		return &conclavev1.OrderTarget{Kind: kind, Namespace: in.path, Id: id, Detail: detail}
	})
}

// readmit takes back the exclusion of a secret or synced copy, so that it is listed only once.
func (f *search) readmit(in *space, item *inventory.Item) {
	reason := whyNotSelected
	if item.Mount != nil && in.secrets != nil {
		reason, _ = in.secrets.reasonFor(strings.TrimSuffix(item.Path, "/"+item.Name), item.Mount, item.Name)
	}
	x := f.excluded[reason]
	if x == nil {
		return
	}
	isItem := func(t *conclavev1.OrderTarget) bool { return t.Namespace == in.path && t.Id == item.Path }
	if x.read, x.others = slices.DeleteFunc(x.read, isItem), slices.DeleteFunc(x.others, isItem); f.read[in.Key(item.Key)] {
		x.readCount--
	}
	if x.count--; x.count == 0 {
		delete(f.excluded, reason)
	}
}

func (f *search) exclusions() (all []*conclavev1.OrderExclusion) {
	for _, e := range explanations {
		if x := f.excluded[e.reason]; x != nil {
			items := slices.Concat(x.read, x.others)
			all = append(all, &conclavev1.OrderExclusion{Reason: e.reason, Detail: e.text, Count: uint32(x.count), Items: items[:min(len(items), f.listed)]})
		}
	}
	return all
}

// surprises has a warning for each exclusion that the operator has not asked for.
func (f *search) surprises() (all []string) {
	for _, e := range explanations {
		switch x := f.excluded[e.reason]; {
		case x == nil || order.IsExpected(e.reason):
		case x.readCount > 0:
			all = append(all, fmt.Sprintf("Left out (%s): %d, of which the selected callers have read %d. %s", e.reason, x.count, x.readCount, e.text))
		default:
			all = append(all, fmt.Sprintf("Left out (%s): %d. %s", e.reason, x.count, e.text))
		}
	}
	return all
}
