package collect

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/iam/policyhistory"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/span"
)

// Changes lists the approvals of the period, and what has weakened a control.
func (r *Run) Changes(ctx context.Context) *evidencepack.Item {
	it := r.newItem(ctx, definition{name: "changes", title: "Changes during the period"})
	it.Checks = "Approvals, joiners and leavers, and changes that can weaken a control. They affect no result, and are listed for the reviewer, even if they were undone later."
	it.run((*item).changes)
	return it.Item
}

func (it *item) changes() {
	policies := it.table("policies", "Loosened policies", "time", "namespace", "policy", "by", "detail")
	sources := it.table("sources", "Removed sources", "time", "namespace", "source", "by", "detail")
	sinks := it.table("sinks", "Changed and removed audit sinks", "time", "namespace", "sink", "by", "detail")
	for _, namespace := range it.namespaces() {
		it.listLoosenedACLs(namespace, policies)
		for _, e := range it.journal(namespace, journal.LoosenedPolicy, it.Since) {
			if it.permitted(namespace, policy.Read, e.Object) {
				addEntry(policies, namespace, e)
			}
		}
		if it.permitted(namespace, policy.List|policy.Sudo, "sys/findings/sources") {
			for _, e := range it.journal(namespace, journal.RemovedSource, it.Since) {
				addEntry(sources, namespace, e)
			}
		}
	}
	if it.permitted("", policy.Read|policy.Sudo, "sys/audit-sinks") {
		for _, e := range it.journal("", journal.ChangedSink, it.Since) {
			addEntry(sinks, "", e)
		}
	}
	it.listConfiguredSinks(sinks)
	it.noteLoss("changes")
	it.listProtections()
	it.listMembers()
	it.listRequests(journal.Access, it.table("access", "Granted, changed and withdrawn access", "time", "namespace", "path", "by", "detail", "team", "request"))
	it.listRequests(journal.Control, it.table("controls", "Changed controls", "time", "namespace", "path", "by", "detail", "team", "request"))
	for _, t := range it.Tables {
		it.nameIdentities(t)
		slices.SortStableFunc(t.Rows, func(a, b []string) int { return strings.Compare(a[0], b[0]) })
	}
	it.notCovered("Membership at an identity provider, changes in namespaces that were deleted, and changes under an earlier version. Versions before 0.6.0 record nothing for the tables of access and controls.",
		"Team roles that change with an alias or a merge of entities are in the table of access, but not in that of joiners and leavers.",
		"ACL policies that were deleted more than two years ago.",
		"The end of a service token by an order or \"token revoke\". The secrets that an order or a finding marks as leaked, and the people whom an order blocks. The audit log has them.",
		"Logins, tokens, SecretIDs and other credentials of an existing role, labels and other metadata of single secrets, and approval requests without a decision. The audit log has them.",
		"Restores, seals, key ceremonies, root tokens, failovers and changes of nodes, which are committed outside their requests. The audit log has them.",
		"Details show the settings of a request, but not their former values, and no secrets, paths, maps or long texts such as SQL.",
		"Exports from a snapshot, which happen outside the cluster, and leave no record.")
}

func (it *item) listLoosenedACLs(namespace string, t *evidencepack.Table) {
	all, err := viewOnce(it, "policy history", namespace, policyhistory.All)
	it.failed(namespace, "the policy history", err)
	for _, h := range all {
		if it.permitted(namespace, policy.Read, "sys/policies/history/"+h.Name) {
			it.listLoosenedVersions(namespace, h, t)
		}
	}
}

// maxWays bounds the description of one change. The policy's history has the diff.
const maxWays = 10

func (it *item) listLoosenedVersions(namespace string, h *conclavev1.PolicyHistory, t *evidencepack.Table) {
	object := "sys/policies/acl/" + h.Name
	for i, v := range h.Versions {
		previous := ""
		switch {
		case timeOf(v.Time).Before(it.Since):
			continue
		case i > 0:
			previous = h.Versions[i-1].Policy
		case h.Dropped:
			it.gap(namespace, "The history of %s has no versions before number %d.", object, v.Version)
			continue
		}
		before, err := policyOf(h.Name, previous)
		after, errAfter := policyOf(h.Name, v.Policy)
		if it.failed(namespace, "the history of "+object, cmp.Or(err, errAfter)) {
			continue
		}
		ways := policy.Loosenings(before, after, timeOf(v.Time))
		if len(ways) > maxWays {
			ways = append(ways[:maxWays], fmt.Sprintf("and %d more", len(ways)-maxWays))
		}
		if len(ways) > 0 {
			t.Add(stamp(v.Time), namespace, object, v.Author, fmt.Sprintf("version %d %s", v.Version, strings.Join(ways, "; ")))
		}
	}
}

// policyOf returns a policy without rules for the empty text of one that does not exist.
func policyOf(name, text string) (*policy.Policy, error) {
	if text == "" {
		return new(policy.Policy), nil
	}
	return policy.Parse(name, []byte(text))
}

func addEntry(t *evidencepack.Table, namespace string, e *journal.Entry) {
	t.Add(unixStamp(e.Time), namespace, e.Object, e.By, e.Detail)
}

// listConfiguredSinks finds the changes of configuration files, which only the audit logs have.
func (it *item) listConfiguredSinks(t *evidencepack.Table) {
	entries, cutOff := it.search("sys/audit/sink", &conclavev1.AuditSearchRequest{Kind: "event"})
	for _, e := range entries {
		if what := path.Base(e.Path); e.Details["by"] == auditsink.ByConfiguration && (what == "changed" || what == "removed") {
			t.Add(stamp(e.Time), "", e.Details["sink"], "the configuration of "+e.Node, what)
		}
	}
	if !cutOff.IsZero() {
		it.gap("", "Changes of sinks in configuration files before %s were not searched.", span.Date(cutOff))
	}
}

func (it *item) listProtections() {
	changed := it.table("protections", "Changed and lifted protections", "time", "namespace", "object", "by", "detail")
	decisions := it.table("approvals", "Approval decisions and their use", "time", "namespace", "path", "by", "detail")
	inForce := it.table("requirements", "Approval requirements at the end of the period", "namespace", "path", "approvals", "approvers", "also_needs", "protected")
	for _, namespace := range it.namespaces() {
		for _, r := range read[*conclavev1.ApprovalRequirements](it, namespace, "sys/approval-requirements", nil).GetRequirements() {
			inForce.Add(namespace, r.Path, fmt.Sprint(r.Approvals), list(r.Approvers), r.GetAlsoNeeds(), fmt.Sprint(r.GetProtect()))
		}
		if !it.permitted(namespace, policy.Read|policy.Sudo, "sys/audit-search") { // which shows the same requests
			continue
		}
		for _, kind := range []string{journal.ChangedRequirement, journal.WeakenedMFA, journal.DismissedMark} {
			for _, e := range it.journal(namespace, kind, it.Since) {
				addEntry(changed, namespace, e)
			}
		}
		for _, e := range it.journal(namespace, journal.Approval, it.Since) {
			addEntry(decisions, namespace, e)
		}
	}
}

func (it *item) listMembers() {
	t := it.table("members", "Joiners, role changes and leavers", "time", "namespace", "member", "by", "detail")
	for _, namespace := range it.namespaces() {
		if it.permitted(namespace, policy.Read|policy.Sudo, "sys/audit-search") { // which shows the same requests
			for _, e := range it.journal(namespace, journal.Membership, it.Since) {
				addEntry(t, namespace, e)
			}
		}
	}
}

func (it *item) listRequests(kind string, t *evidencepack.Table) {
	for _, namespace := range it.namespaces() {
		if !it.permitted(namespace, policy.Read|policy.Sudo, "sys/audit-search") { // which shows the same requests
			continue
		}
		var kinds []string
		it.failed(namespace, "the journal", it.view(namespace, func(v *state.View) error {
			kinds = journal.KindsOfTeams(v, kind)
			return nil
		}))
		for _, kind := range kinds {
			for _, e := range it.journal(namespace, kind, it.Since) {
				t.Add(unixStamp(e.Time), namespace, e.Object, e.By, e.Detail, e.Team, e.RequestId)
			}
		}
	}
}
