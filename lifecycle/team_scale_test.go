package lifecycle_test

import (
	"fmt"
	"testing"
)

// teamChanges returns changes for the member "lead", who is the admin of some teams.
func teamChanges(t testing.TB, teams int) map[string]func() {
	operator, _ := setUpTeams(t, nil)
	for i := range teams {
		operator.write(fmt.Sprint("sys/teams/team-", i), `{"admins": ["lead"]}`)
	}
	operator.write("sys/teams/other", `{"admins": ["boss"]}`)
	lead, boss := operator.login(`{"name": "lead"}`), operator.login(`{"name": "boss"}`)
	return map[string]func(){
		"add as an admin": func() {
			boss.write("sys/teams/other/add", `{"member": "lead", "role": "admin", "environments": ["dev"]}`)
		},
		"add as a viewer": func() {
			boss.write("sys/teams/other/add", `{"member": "lead", "role": "viewer", "environments": ["prod"]}`)
		},
		"add by the admin": func() {
			lead.write("sys/teams/web/add", `{"member": "ann", "role": "viewer", "environments": ["prod"]}`)
		},
		"create": func() {
			teams++
			operator.write(fmt.Sprint("sys/teams/team-", teams), `{"admins": ["lead"]}`)
		},
	}
}

// A grant built and compared two ACLs for each policy of the member.
func TestAGrantCostsLittleMoreForAnAdminOfManyTeams(t *testing.T) {
	few, many := teamChanges(t, 2), teamChanges(t, 20)
	for name := range few {
		if a, b := testing.AllocsPerRun(2, few[name]), testing.AllocsPerRun(2, many[name]); b > 1.5*a {
			t.Errorf("%s allocates %v times for an admin of 2 teams, and %v times for one of 20", name, a, b)
		}
	}
}

func BenchmarkChangesForAnAdminOf100Teams(b *testing.B) {
	for name, change := range teamChanges(b, 100) {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				change()
			}
		})
	}
}
