package web

import (
	"cmp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/web/internal/view"
)

// pages are by their URL below the base. The first segment is the section.
var pages = map[string]handler{
	"":          overviewPage,
	"checklist": checklistPage,
	"account":   accountPage,
	"jump":      jumpPage,

	"account/password": passwordPage,
	"account/mfa":      mfaPage,

	"services":               servicesPage,
	"services/new":           newServicePage,
	"services/show":          withService(gridPage),
	"services/variable":      withEnvironment(editorPage),
	"services/rotate":        withEnvironment(rotateVariablePage),
	"services/inspect":       withEnvironment(inspectVariablePage),
	"services/previews":      withEnvironment(previewsPage),
	"services/promote":       withEnvironment(promotePage),
	"services/import":        withEnvironment(importVariablesPage),
	"services/download":      withEnvironment(downloadPage),
	"services/history":       withEnvironment(variableHistoryPage),
	"services/rollback":      withEnvironment(rollbackVariablesPage),
	"services/rollout":       withEnvironment(rolloutPage),
	"services/readers":       withEnvironment(serviceReadersPage),
	"services/identities":    withEnvironment(workloadsPage),
	"services/identity":      withEnvironment(workloadPage),
	"services/identity/new":  withEnvironment(newWorkloadPage),
	"services/tokens":        withEnvironment(serviceTokensPage),
	"services/token/new":     withEnvironment(newTokenPage),
	"services/token/revoke":  withEnvironment(revokeTokenPage),
	"services/team":          teamPage,
	"services/team/remove":   removeMemberPage,
	"services/team/report":   memberReportPage,
	"services/team/invite":   invitePage,
	"services/team/reset":    resetPage,
	"services/team/activity": activityPage,

	"members":             membersPage,
	"members/environment": removeEnvironmentPage,

	"secrets":          searchPage,
	"secrets/browse":   browsePage,
	"secrets/compare":  comparePage,
	"secrets/new":      newSecretPage,
	"secrets/import":   importPage,
	"secrets/show":     withSecret(secretPage),
	"secrets/versions": withSecret(versionsPage),
	"secrets/access":   withSecret(secretAccessPage),
	"secrets/edit":     withSecret(editPage),
	"secrets/labels":   withSecret(labelsPage),
	"secrets/rollback": withSecret(rollbackPage),
	"secrets/delete":   withSecret(deletePage),

	"approvals":           approvalsPage,
	"approvals/request":   requestPage,
	requestRolePath:       requestRolePage,
	"approvals/exception": accessExceptionPage,

	"access":                ownAccessPage,
	"access/policies":       policiesPage,
	"access/policy":         policyPage,
	"access/policy/delete":  deletePolicyPage,
	"access/policy/history": historyPage,
	"access/entities":       entitiesPage,
	"access/entity":         entityPage,
	"access/groups":         groupsPage,
	"access/group":          groupPage,
	"access/methods":        methodsPage,
	"access/reviews":        reviewsPage,
	"access/review/new":     startReviewPage,
	"access/review":         reviewPage,
	"access/tokens":         tokensPage,
	"access/token":          tokenPage,

	"rotation":           rotationPage,
	"rotation/show":      rotationStatePage,
	"rotation/rotate":    rotatePage,
	"rotation/exception": exceptionPage,

	"certificates":       certificatesPage,
	"certificates/issue": issuePage,
	"certificates/show":  certificatePage,

	"findings":      findingsPage,
	"findings/show": findingPage,

	"audit":          auditPage,
	"audit/live":     liveAuditPage,
	"audit/delivery": deliveryPage,

	"breakglass":        ordersPage,
	"breakglass/new":    proposePage,
	"breakglass/order":  orderPage,
	"breakglass/lift":   liftOrderPage,
	"breakglass/accept": acceptResidualPage,

	"cluster": clusterPage,

	"mounts":        mountsPage,
	"mounts/show":   mountPage,
	"mounts/list":   listPage,
	"mounts/object": objectPage,
	"mounts/form":   formPage,
}

// Permissions that several pages check.
const (
	maySearch      = "read sys/inventory"
	mayFindings    = "read sys/findings"
	mayAudit       = "read sys/audit-search"
	mayCheckpoints = "read sys/audit-checkpoint"
	maySinks       = "read sys/audit-sinks"
	mayOrders      = "read sys/breakglass/orders"
	mayMembers     = "read sys/members"
	mayMounts      = "read sys/mounts"
	mayAlarms      = "read sys/alarms"
)

// destination is an entry of a menu. It is shown if the person has the permission, or needs none.
type destination struct{ name, page, permission string }

var sections = []destination{
	{"Overview", "", ""},
	{"Services", "services", ""},
	{"Secrets", "secrets", ""},
	{"Approvals", "approvals", ""},
	{"Members", "members", "read " + teamsPath},
	{"Access", "access", ""},
	{"Rotation", "rotation", maySearch},
	{"Certificates", "certificates", maySearch},
	{"Findings", "findings", mayFindings},
	{"Audit", "audit", mayAudit},
	{"Break-glass", "breakglass", mayOrders},
	{"Cluster", "cluster", mayMembers},
	{"Mounts", "mounts", ""},
}

func permissionsOf(menu []destination) (checks []string) {
	for _, d := range menu {
		checks = append(checks, d.permission)
	}
	return checks
}

// loadNavigation also finds out whether the session's identity is still valid.
func (r *request) loadNavigation() error {
	if err := r.ask(append(permissionsOf(slices.Concat(sections, accessTabs)), mayMounts)...); err != nil {
		return err
	}
	current, _, _ := strings.Cut(r.page, "/")
	if strings.HasPrefix(r.page, "services/team") {
		current = "members"
	}
	r.frame.Search = r.term("services", "secrets")
	unused := r.unusedSections()
	for _, d := range sections {
		if r.may(d.permission) && (!unused[d.page] || d.page == current) {
			entry := view.Link{Text: d.name, Href: cmp.Or(d.page, "."), Icon: cmp.Or(d.page, "overview"), Current: d.page == current}
			r.frame.Sections = append(r.frame.Sections, entry)
		}
	}
	return nil
}

// unusedSections returns the permitted sections that have nothing for the person to do. If a
// request fails, they stay in the menu. Each page computes them again, so that the menu follows
// every change of access.
func (r *request) unusedSections() map[string]bool {
	if r.isScripted() || r.may(mayMounts) || !r.may("read "+teamsPath) { // a script keeps the menu that it has
		return nil
	}
	// Everybody can open two tabs of Access. The account page and Approvals link to them.
	access := slices.ContainsFunc(accessTabs, func(d destination) bool {
		return d.page != "access" && d.page != "access/reviews" && r.may(d.permission)
	})
	teams, err := r.teams(fields{"limit": 1})
	if err != nil {
		return nil
	}
	isMember := len(teams.Teams) > 0
	unused := map[string]bool{"members": !isMember, "access": !access, "certificates": true, "mounts": true}
	if r.onlyTeamRoles { // Services and Overview link to any other secret or finding
		unused["secrets"], unused["rotation"], unused["findings"] = true, true, true
		return unused
	}
	listed, err := r.mounts()
	if err != nil {
		return nil
	}
	unused["rotation"] = isMember && !r.may(mayFindings) && !access // of the roles, only admin reads findings
	if isMember && r.may(maySearch) {
		found, err := r.find(withoutServices, "path", 1)
		unused["secrets"] = err == nil && found.Total == 0
	}
	for _, m := range listed.Secret {
		switch m.Type {
		case "kv", "cubbyhole", "identity", "system":
		case "pki", "ssh":
			unused["certificates"], unused["mounts"] = false, false
		default:
			unused["mounts"] = false
		}
	}
	return unused
}

// tabs links to the permitted pages of a menu, with the same query for each.
func (r *request) tabs(menu []destination, query ...string) (all []view.Link) {
	r.prefetch(permissionsOf(menu)...)
	for _, d := range menu {
		if r.may(d.permission) {
			all = append(all, view.Link{Text: d.name, Href: link(d.page, query...), Current: d.page == r.page})
		}
	}
	return all
}

func crumb(text, href string) []view.Link { return []view.Link{{Text: text, Href: href}} }
