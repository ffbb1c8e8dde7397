package web

import (
	"cmp"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/teamwords"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// A person with only team roles works with services, variables, people and service tokens. This
// file names the paths, tokens and policies behind those in the same terms.

// term returns the team's word, or else the one that operators know from the rest of the manual.
func (r *request) term(ofTeams, ofOperators string) string {
	if r.onlyTeamRoles {
		return ofTeams
	}
	return ofOperators
}

// pathInService matches MOUNT/TEAM/SERVICE/ENVIRONMENT/NAME.
var pathInService = lazyregexp.New(`^(.+)/([^/]+/[^/]+)/([^/]+)/([^/]+)$`)

// variableAt returns the variable whose value a secret stores, as after a schedule has moved it.
// The name is empty for the secret that has all variables of the environment.
func (r *request) variableAt(at string) (e environment, name string, ok bool) {
	m := pathInService.FindStringSubmatch(at)
	if m == nil || !r.may("read sys/variables") {
		return e, "", false
	}
	id, name := m[2], m[4]
	if r.described[id] == nil {
		r.described[id], _ = read[conclavev1.ServiceVariables](r, "sys/variables/"+id, nil) // otherwise it is an ordinary secret
	}
	e, err := service{r.described[id]}.environment(m[3])
	if err != nil || e.Mount != m[1] {
		return e, "", false
	}
	if name == reference.Config {
		return e, "", true
	}
	return e, name, e.variable(name).GetReference()
}

var variablesPath = lazyregexp.New(`^.+/data/([^/]+/[^/]+/[^/]+)/` + reference.Config + `$`)

func (r *request) inTeamWords(sentences []string) (all []string) {
	for _, text := range sentences {
		all = append(all, r.term(teamwords.Titles(text), text))
	}
	return all
}

// titlesOf names the paths that a role or a service may read.
func (r *request) titlesOf(paths []string) (all []string) {
	for _, at := range paths {
		if m := variablesPath.FindStringSubmatch(at); m != nil && r.onlyTeamRoles {
			at = appTitle(m[1])
		}
		all = append(all, at)
	}
	return all
}

// wholeReference matches ${PATH#FIELD}, with any encoding.
var wholeReference = lazyregexp.New(`\$\{([^#}]+)#(\w+)[^}]*\}`)

// withoutScheduledPaths names the references that the environment's own schedules have written.
func (e environment) withoutScheduledPaths(text string) string {
	return wholeReference.ReplaceAllStringFunc(text, func(whole string) string {
		m := wholeReference.FindStringSubmatch(whole)
		if path.Dir(m[1]) != path.Dir(e.config().path()) || !e.variable(path.Base(m[1])).GetScheduled() {
			return whole
		}
		return "(rotated " + m[2] + ")"
	})
}

// hasOtherSecrets reports whether a team has stored a secret that no service page shows.
func (r *request) hasOtherSecrets() bool {
	if !r.may(maySearch) {
		return false
	}
	found, _ := r.find(withoutServices, "path", pageSize) // the page of secrets reports a failure
	return slices.ContainsFunc(found.Credentials, func(c *conclavev1.FoundCredential) bool {
		_, _, isVariable := r.variableAt(c.Path)
		return !isVariable
	})
}

// loginName omits the auth method of METHOD:NAME.
func loginName(full string) string { return full[strings.IndexByte(full, ':')+1:] }

// generatedName matches the name of a service's policy, and that of a role for one of its logins.
var generatedName = lazyregexp.New(`\bapp\.([^.]+)\.([^.]+)\.([^.]+)(?:\.([^.]+))?$`)

// clientName names a token, a login or a service.
func clientName(name string) string {
	if m := generatedName.FindStringSubmatch(name); m != nil {
		return strings.TrimPrefix(m[4]+" of "+appTitle(path.Join(m[1:4]...)), " of ")
	}
	return cmp.Or(name, "a token without a name")
}

// peopleCard is grantsCard for a team.
func (r *request) peopleCard(e environment) view.Block {
	return r.card("Who has access", "read "+teamsPath+"/"+e.service.Owner, func(c *view.Card) error {
		team, err := read[conclavev1.Team](r, teamsPath+"/"+e.service.Owner, nil)
		t, listed := view.NewTable("Member", "Role"), map[string]bool{}
		for _, m := range team.Members {
			applies := m.Environment == e.Name && cmp.Or(m.Service, e.service.Name) == e.service.Name
			if applies && !m.Expired && !m.Disabled {
				t.Add(view.Cell{view.Text(memberName(team, m.Name)), badge("group").If(m.Group)}, roleCell(m))
				listed[loginName(m.Name)] = true
			}
		}
		c.Add(t).Actions = view.Cell{view.Button("Members", teamLink(team.Name)).About("of " + team.Name)}
		route := "sys/access/who/" + e.config().path()
		if err != nil || !r.may("read "+route) {
			c.Note = "Besides service tokens and operators. An admin of " + e.Name + " sees any other access here."
			return err
		}
		who, err := read[conclavev1.AccessWho](r, route, nil)
		c.Note = "Besides the service tokens and machine logins of " + e.Name + "."
		others := slices.DeleteFunc(othersIn(who.Grants, e), func(name string) bool { return listed[name] })
		c.Add(view.Facts{}.With("Others", strings.Join(others, ", ")).With("Copies outside Conclave", strings.Join(who.Copies, ", ")))
		return err
	})
}

// othersIn names those who have access neither by an unlimited role nor as the service itself. A
// role for another service can reach these variables through a reference.
func othersIn(grants []*conclavev1.AccessGrant, e environment) (names []string) {
	own, role := "app."+strings.ReplaceAll(e.app(), "/", "."), "team."+e.service.Owner+"."+e.Name+"."
	for _, g := range grants {
		isUnlimitedRole := strings.HasPrefix(g.Policy, role) && slices.Contains(roleNames, g.Policy[len(role):])
		switch kind, name, _ := strings.Cut(g.Identity, ":"); {
		case g.Indirect, g.Policy == own, isUnlimitedRole:
		case generatedName.MatchString(g.Policy):
			names = append(names, clientName(g.Policy))
		case kind == "token":
			names = append(names, clientName(g.Name))
		case name == "" || strings.HasPrefix(name, "entity_"):
			names = append(names, path.Base(cmp.Or(g.Login, g.Identity)))
		default:
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
