package people

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/journal"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/internal/span"
)

// maxMemberEntries keeps the entries of one request within its transaction.
const maxMemberEntries = 100

// JournalMembers records what a request to the identity routes has done to team roles, and whom it
// has disabled or enabled, in the words of the team routes.
func (d Directory) JournalMembers(tx *state.Tx, now time.Time, by string) error {
	changes, err := d.Identities.Changes(tx, func(policy string) bool { return teams.IsRole(tx.View, policy) })
	if err != nil {
		return err
	}
	count := 0
	for _, c := range changes {
		for _, e := range entriesOf(tx.View, c) {
			for i, id := range slices.Concat(c.Entities, c.Groups) {
				if count++; count > maxMemberEntries {
					continue
				}
				name, err := d.nameOfMember(tx, now, id, i >= len(c.Entities))
				if err != nil {
					return err
				}
				entry := &journal.Entry{Team: e.Team, Environments: e.Environments, Detail: e.Detail, Object: name, By: by, Sentence: strings.Replace(e.Sentence, theMember, name, 1)}
				if err := journal.Add(tx, now, journal.Membership, entry); err != nil {
					return err
				}
			}
		}
	}
	if count <= maxMemberEntries {
		return nil
	}
	detail := fmt.Sprintf("%d more changes in the same request are not listed", count-maxMemberEntries)
	return journal.Add(tx, now, journal.Membership, &journal.Entry{Object: "other members", By: by, Detail: detail})
}

// theMember stands for the name in the sentences of entriesOf.
const theMember = "\x00"

// RoleSentence says that a member has gained or lost a role in some environments.
func RoleSentence(member string, gained bool, level, environments string, limits teams.Limits) string {
	role := "the " + level + " role in " + environments
	if limits.Service != "" {
		role += " of " + limits.Service
	}
	if limits.Expires != 0 && gained {
		role += " until " + span.Date(time.Unix(limits.Expires, 0))
	}
	if gained {
		return "gave " + member + " " + role
	}
	if limits.Expires != 0 {
		role = strings.Replace(role, "the ", "the temporary ", 1)
	}
	return "removed " + role + " from " + member
}

// entriesOf returns an entry for each role, and one for the event.
func entriesOf(v *state.View, c identity.Change) (all []*journal.Entry) {
	add := func(verb string, policies []string) {
		for _, policy := range policies {
			role, isRole := teams.RoleOf(v, policy)
			if !isRole {
				continue
			}
			detail := []string{verb, teams.RoleName(role.Team, role.Environment, role.Level) + role.Suffix()}
			if c.Through != "" && c.Through != policy {
				detail = append(detail, "through the group", c.Through)
			}
			all = append(all, &journal.Entry{Team: role.Team, Environments: []string{role.Environment}, Detail: strings.Join(detail, " "), Sentence: RoleSentence(theMember, verb == "added", role.Level, role.Environment, role.Limits)})
		}
	}
	add("removed", c.Lost)
	add("added", c.Gained)
	if c.Event != "" {
		all = append(all, &journal.Entry{Detail: c.Event})
	}
	return all
}

func (d Directory) nameOfMember(tx *state.Tx, now time.Time, id string, isGroup bool) (string, error) {
	if isGroup {
		groups, err := d.Identities.Groups(tx.View)
		if err != nil || groups.Group(id) == nil {
			return "group " + id, err
		}
		return "group " + d.NameOfGroup(tx.View, groups.Group(id)), nil
	}
	stored := tx.View.Begin(false)
	for _, from := range []*state.Tx{stored, tx} { // the request may have deleted or created it
		if e, err := d.Identities.Find(from, id); err != nil {
			return "", err
		} else if e != nil {
			return d.NameOf(stored, now, e), nil
		}
	}
	return id, nil
}
