package web

import (
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/accessreport"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func memberReportLink(team, member string, group bool) string {
	return link("services/team/report", "team", team, "member", member, "group", fmt.Sprint(group))
}

func (r *request) memberReport(team, member string, group bool) (*conclavev1.MemberReport, error) {
	return call[conclavev1.MemberReport](r, "write", teamsPath+"/"+team+"/remove", fields{"member": member, "group": group, "dry_run": true, "keep_roles": true})
}

// memberReportPage is computed for each visit, so it shows what is left to do.
func memberReportPage(r *request) (*view.Page, error) {
	t, _, err := r.team()
	if err != nil {
		return nil, err
	}
	report, err := r.memberReport(t.Name, r.query.Get("member"), r.query.Get("group") == "true")
	if err != nil {
		return nil, err
	}
	return &view.Page{
		Title: "Report on " + memberName(t, report.Name), Lead: "What the member knows and can still use. Replaced values leave this page.",
		Crumbs: crumb("Members of "+t.Name, teamLink(t.Name)), Blocks: r.reportBlocks(report),
	}, nil
}

// showRemoval sends the browser to the report's own page. It shows the report in place if only the
// removal knows a part of it, such as the servers that an admin could enroll.
func (r *request) showRemoval(page *view.Page, t *conclavev1.Team, report *conclavev1.MemberReport, group bool) error {
	done := "Removed " + plural(len(report.Roles), "role") + "."
	if report.RevokedEnrollmentTokens > 0 {
		done += " Unused invitations and enrollment tokens that were revoked: " + number(report.RevokedEnrollmentTokens) + "."
	}
	if report.RevokedLeases > 0 {
		done += " Started to revoke " + plural(report.RevokedLeases, "lease") + "."
	}
	address := memberReportLink(t.Name, report.Name, group)
	later, err := r.memberReport(t.Name, report.Name, group)
	isOnlyKnownNow := func(x *conclavev1.RemainingAccess) bool {
		return !slices.ContainsFunc(later.Remains, func(other *conclavev1.RemainingAccess) bool { return other.Detail == x.Detail })
	}
	if err == nil && !slices.ContainsFunc(report.Remains, isOnlyKnownNow) {
		return r.finish(nil, address, "%s", done)
	}
	notice := view.Notice{Tone: view.Good, Text: done + " Save or print this page, because later reports lack a part of what remains."}
	page.Title, page.Lead, page.Blocks = "Report on "+memberName(t, report.Name), "", append([]view.Block{notice}, r.reportBlocks(report)...)
	page.Actions = view.Cell{view.Button("Open the current report", address).If(err == nil)}
	return nil
}

func (r *request) reportBlocks(report *conclavev1.MemberReport) []view.Block {
	known := view.NewTable("Where", "Credentials", "Last access").Or("No credentials recorded", "", "")
	settings := view.NewTable("Where", "Settings")
	for _, k := range report.Read {
		where := view.Cell{view.Path(k.Path).To(pageOf("secret", k.Path)), view.Tag(k.Environment)}
		if k.Service != "" {
			where[0] = view.Path(k.Service).To(link("services/show", "service", k.Service))
		}
		if len(k.Settings) > 0 && !k.Scheduled {
			settings.Add(slices.Clone(where), each(k.Settings, view.Tag))
		}
		if credentials, some := accessreport.CredentialsOf(k); some {
			if users := strings.Join(k.UsedBy, ", "); k.Scheduled && users != "" { // only the schedule knows its secret
				where, credentials = view.Cell{view.Text(users)}, []string{"scheduled"}
			} else {
				where = append(where, view.Detail("Used by "+users).If(users != ""))
			}
			known.Add(where, append(each(credentials, view.Tag), view.Muted("Uncertain").If(k.Uncertain)), view.Time(k.LastRead))
		}
	}
	blocks := []view.Block{view.NewCard(accessreport.Credentials, known)}
	if len(settings.Rows) > 0 {
		blocks = append(blocks, view.NewCard(accessreport.Settings, settings))
	}
	reads, other := accessreport.Remains(report)
	if len(reads) > 0 {
		blocks = append(blocks, view.NewCard(accessreport.StillReads, warningItems(reads)))
	}
	blocks = append(blocks, view.NewCard("What remains", orEmpty(warningItems(other), "Nothing else was found", "")), view.Notes(prefixed("Not covered: ", r.inTeamWords(report.NotCovered))))
	var steps []view.Block
	for _, s := range accessreport.Steps(report) {
		steps = append(steps, view.Code{Label: s.Heading, Text: r.addressed(strings.Join(s.Commands, "\n"))})
	}
	if len(steps) > 0 {
		blocks = append(blocks, view.NewCard("What to do", steps...))
	}
	return blocks
}

func warningItems(lines []string) (items view.Items) {
	for _, line := range lines {
		items = append(items, view.Item{Tone: view.Warn, Title: view.Cell{view.Text(line)}})
	}
	return items
}
