package team

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/teams"
)

// auditRoles records changed roles in the audit log, and in the journal that evidence packs list.
func (r *request) auditRoles(changes []*conclavev1.TeamMember) (err error) {
	var before, after []string
	byMember, environments := map[[2]string][]string{}, map[[2]string][]string{}
	changed := map[[2]string][]*conclavev1.TeamMember{}
	for _, x := range changes {
		if x.Role == x.PreviousRole {
			continue
		}
		who := [2]string{x.Team, x.Name}
		if x.Group {
			who[1] = "group " + x.Name
		}
		environments[who] = append(environments[who], x.Environment)
		changed[who] = append(changed[who], x)
		if x.PreviousRole != "" {
			name := teams.RoleName(x.Team, x.Environment, x.PreviousRole) + limitsOf(x).Suffix()
			before, byMember[who] = append(before, name), append(byMember[who], "removed "+name)
		}
		if x.Role != "" {
			name := teams.RoleName(x.Team, x.Environment, x.Role) + limitsOf(x).Suffix()
			after, byMember[who] = append(after, name), append(byMember[who], "added "+name)
		}
	}
	if !r.dryRun {
		r.call.AuditChange("policies", before, after)
	}
	for who, details := range byMember {
		err = cmp.Or(err, r.journal(&journal.Entry{Team: who[0], Environments: environments[who], Object: who[1], Detail: strings.Join(details, ", "), Sentence: describeRoles(who[1], changed[who])}))
	}
	return err
}

// describeRoles names each role once, with all its environments.
func describeRoles(member string, changes []*conclavev1.TeamMember) string {
	var sentences []string
	for _, x := range changes {
		var environments []string
		for _, other := range changes {
			isSameRole := other.Role == x.Role && (x.Role != "" || other.PreviousRole == x.PreviousRole)
			if isSameRole && limitsOf(other) == limitsOf(x) {
				environments = append(environments, other.Environment)
			}
		}
		sentence := people.RoleSentence(member, x.Role != "", cmp.Or(x.Role, x.PreviousRole), strings.Join(environments, ", "), limitsOf(x))
		if !slices.Contains(sentences, sentence) {
			sentences = append(sentences, sentence)
		}
	}
	return strings.Join(sentences, ", and ")
}

func (r *request) journal(e *journal.Entry) error {
	e.By = r.by.Author()
	return journal.Add(r.tx, r.call.Now, journal.Membership, e)
}
