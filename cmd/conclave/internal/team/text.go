package team

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/accessreport"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

// lines are text from the cluster.
type lines []string

func (l *lines) add(format string, args ...any) { *l = append(*l, fmt.Sprintf(format, args...)) }

func (l *lines) list(heading string, items []string) {
	if len(items) > 0 {
		*l = append(*l, "", heading+":")
	}
	for _, item := range items {
		l.add("  %s", item)
	}
}

func (l *lines) text(dryRun bool) cli.Line {
	var all []string
	if dryRun {
		all = []string{"Nothing was changed. Without --dry-run, the result would be:"}
	}
	for _, line := range *l {
		all = append(all, cli.Printable(line))
	}
	return cli.Line(strings.Join(all, "\n"))
}

func commas(words []string) string { return strings.Join(words, ", ") }

func count(n uint32, noun string) string {
	if n != 1 {
		noun += "s"
	}
	return fmt.Sprint(n, " ", noun)
}

// limitsOf follows a role in a text. It is empty unless the role is limited.
func limitsOf(m *conclavev1.TeamMember) (text string) {
	if m.Service != "" {
		text = " for " + m.Service
	}
	if m.Expires != nil {
		text += " until " + span.Date(m.Expires.AsTime())
	}
	if m.Expired {
		text += " (expired)"
	}
	return text
}

// roles adds one line for each run of environments with the same change.
func (l *lines) roles(changes []*conclavev1.TeamMember) {
	key := func(m *conclavev1.TeamMember) [5]string {
		return [5]string{m.Name, m.Team, m.Role, m.PreviousRole, limitsOf(m)}
	}
	var environments []string
	for i, m := range changes {
		environments = append(environments, m.Environment)
		if i+1 < len(changes) && key(changes[i+1]) == key(m) {
			continue
		}
		who, where := m.Name, m.Team+" ("+commas(environments)+")"+limitsOf(m)
		if environments = nil; m.Group {
			who = "the group " + who
		} else if m.Pending && m.PreviousRole == "" {
			who += ", who has not logged in yet,"
		}
		switch {
		case m.Role == "":
			l.add("Removed %s as %s of %s.", who, m.PreviousRole, where)
		case m.PreviousRole == "":
			l.add("Added %s as %s of %s.", who, m.Role, where)
		case m.PreviousRole == m.Role:
			l.add("Kept %s as %s of %s.", who, m.Role, where)
		default:
			l.add("Changed %s from %s to %s of %s.", who, m.PreviousRole, m.Role, where)
		}
	}
}

func creationText(r *conclavev1.WriteTeamResponse, dryRun bool) cli.Line {
	var l lines
	switch t := r.Team; {
	case r.Created:
		l.add("Created the team %s (%s) for %s/%[1]s/SERVICE/ENV/.", t.Name, commas(r.AddedEnvironments), t.Mount)
	case len(r.AddedEnvironments) > 0:
		l.add("Added %s to the team %s.", commas(r.AddedEnvironments), t.Name)
	default:
		l.add("The team %s already exists.", t.Name)
	}
	if l.roles(r.Members); len(r.Members) == 0 && len(r.AddedEnvironments) > 0 {
		l.add("Add an admin with `conclave team add %s NAME --role admin --env %s`.", advice.Quote(r.Team.Name), advice.Quote(strings.Join(r.AddedEnvironments, ",")))
	}
	if r.Team.ShortLived {
		l.add("Developers and admins can get short-lived credentials from the roles named %s.ENV.*.", r.Team.Name)
	}
	l.list("Existing roles that issue credentials", r.ShortLivedRoles)
	l.list("Updated roles", r.UpdatedRoles)
	l.list("The roles cover "+count(r.CoveredCount, "existing secret"), r.Covered)
	if more := int(r.CoveredCount) - len(r.Covered); more > 0 {
		l.add("  and %d more", more)
	}
	return l.text(dryRun)
}

func reportText(c *cobra.Command, r *conclavev1.MemberReport) cli.Line {
	l := changeLines(r, nil)
	l.remains(r)
	l.steps(c, r)
	return l.text(false)
}

// leaverText has the results, the gaps that apply, and then the commands.
func leaverText(c *cobra.Command, r *conclavev1.MemberReport, first lines, dryRun bool) cli.Line {
	l := changeLines(r, first)
	if r.EntityId != "" { // a group has read nothing
		l.known(r.Read)
	}
	l.remains(r)
	var gaps []string
	for _, gap := range r.NotCovered {
		gaps = append(gaps, cli.InTeamWords(c, gap))
	}
	l.list("Not covered", gaps)
	l.steps(c, r)
	return l.text(dryRun)
}

func changeLines(r *conclavev1.MemberReport, l lines) lines {
	if l.roles(r.Roles); len(l) == 0 {
		l.add("%s has no role to remove.", r.Name)
	}
	if n := r.RevokedEnrollmentTokens; n > 0 {
		l.add("Revoked %s.", count(n, "unused enrollment token"))
	}
	if n := r.RevokedLeases; n > 0 {
		l.add("Revoked %s.", count(n, "lease"))
	}
	l.list("Can also read", titlesOf(r.Targets))
	return l
}

func (l *lines) known(all []*conclavev1.KnownSecret) {
	var credentials, settings []string
	for _, s := range all {
		title := s.Path
		if s.Service != "" && s.Environment != "" {
			title = s.Service + " (" + s.Environment + ")"
		}
		if len(s.Settings) > 0 && !s.Scheduled {
			settings = append(settings, title+" "+commas(s.Settings))
		}
		fields, some := accessreport.CredentialsOf(s)
		if !some {
			continue
		}
		users := s.UsedBy
		if s.Scheduled && len(users) > 0 { // only the schedule knows its secret
			title, fields, users = commas(users), nil, nil
		}
		if s.Uncertain && len(s.Fields) > 0 {
			title += " (uncertain: the person may not know all of these)"
		} else if s.Uncertain {
			title += " (changed since, but may keep values)"
		}
		credentials = append(credentials, strings.TrimSpace(title+" "+commas(fields)))
		if len(users) > 0 {
			credentials = append(credentials, "  used by "+commas(users))
		}
	}
	if len(credentials) == 0 {
		credentials = []string{"no credentials recorded"}
	}
	l.list(accessreport.Credentials, credentials)
	l.list(accessreport.Settings, settings)
}

func (l *lines) remains(r *conclavev1.MemberReport) {
	reads, other := accessreport.Remains(r)
	l.list(accessreport.StillReads, reads)
	l.list(accessreport.OtherRemains, other)
}

func (l *lines) steps(c *cobra.Command, r *conclavev1.MemberReport) {
	for _, s := range accessreport.Steps(r) {
		ops := ""
		if s.ForOperator {
			ops = cli.OwnOperatorContext(c)
		}
		for i, command := range s.Commands {
			if ops != "" {
				s.Heading, s.Commands[i] = "Run as an operator", cli.Addressed(c, advice.WithFlag(command, "context", ops))
			} else if !s.ForOperator { // who has another context
				s.Commands[i] = cli.CommandLine(c, strings.TrimPrefix(command, "conclave "))
			}
		}
		l.list(s.Heading, s.Commands)
	}
}

func memberTable(t *conclavev1.Team) cli.Table {
	columns, column := []string{"MEMBER", "KIND"}, map[string]int{}
	for _, e := range t.Environments {
		column[e.Name] = len(columns)
		columns = append(columns, strings.ToUpper(e.Name))
	}
	rows := map[string][]string{}
	for _, m := range t.Members {
		kind := "person"
		switch {
		case m.Group:
			kind = "group"
		case m.Disabled:
			kind += " (disabled)"
		case m.Pending:
			kind += " (never logged in)"
		}
		key := m.Name + " " + kind + limitsOf(m)
		if rows[key] == nil {
			rows[key] = append([]string{m.Name, kind}, slices.Repeat([]string{"-"}, len(t.Environments))...)
		}
		rows[key][column[m.Environment]] = m.Role + limitsOf(m)
	}
	table := cli.NewTable(columns...)
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		table.Add(rows[key]...)
	}
	return table
}
