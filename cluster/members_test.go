package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// A row names servers and what they are: L leader, V voter, n non-voter; small x: does not answer,
// s: is sealed, b: lags behind.
func TestNextChange(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ servers, roster, want string }{
		{"1L", "", ""},
		{"1L", "1", ""},
		{"1L", "1 2", "add 2"},
		{"1L 2n", "1 2", "promote 2"},
		{"1L 2nb", "1 2", ""},
		{"1L 2nx", "1 2", ""},
		{"1L 2n", "1 2r", ""},
		{"1L 2V 3n", "1 2 3", "promote 3"},
		{"1L 2V 3V 4n", "1 2 3 4", ""},
		{"1L 2V 3V 4n 5n", "1 2 3 4 5", "promote 4"},
		{"1L 2V 3V 4V 5n", "1 2 3 4 5", "promote 5"},
		{"1L 2V 3V 4V", "1 2 3 4", ""},
		{"1L 2V 3V", "1 2 3r", "demote 3"},
		{"1L 2V 3V", "1 2", "remove 3"},
		{"1L 2V 3Vx", "1 2", "remove 3"},
		{"1L 2V 3Vx", "1 3", "2 is stuck"},
		{"1L 2V 3Vx", "1", "remove 3"},
		{"1L 2V 3nx", "1 2", "remove 3"},
		{"1L 2V 3Vx", "1 2 4", "remove 3"},
		{"1L 2V 3V", "2 3", "resign 1"},
		{"1L 2Vs 3V", "2 3", "resign 1"},
		{"1L 2Vs 3Vx", "1r 2 3", "1 is stuck"},
		{"1L 2Vx 3Vx", "2 3", "1 is stuck"},
		{"1Ls 2Vs 3Vs", "2 3", "resign 1"},
		{"1L", "2", "1 is stuck"},
	} {
		var members []member
		for _, s := range strings.Fields(test.servers) {
			members = append(members, parseMember(s))
		}
		var roster []Member
		for _, m := range strings.Fields(test.roster) {
			roster = append(roster, Member{ID: m[:1], Replica: strings.HasSuffix(m, "r")})
		}
		c := nextChange(members, roster, memberHistory{}.observe(members, roster, 10_000))
		got := strings.TrimSpace(fmt.Sprint(c.what, " ", c.id))
		if c.hindered != "" {
			got = string(c.id) + " is stuck"
		}
		if got != test.want {
			t.Errorf("%s, wanted %s: %q, want %q", test.servers, test.roster, got, test.want)
		}
	}
}

func parseMember(s string) member {
	m := member{Server: raft.Server{ID: raft.ServerID(s[:1]), Suffrage: raft.Voter}, self: s[1] == 'L'}
	if s[1] == 'n' {
		m.Suffrage = raft.Nonvoter
	}
	m.index, m.ready = 10_000, !strings.Contains(s, "s")
	if strings.Contains(s, "b") {
		m.index = 1
	}
	if !strings.Contains(s, "x") {
		m.heard = time.Now()
	}
	return m
}
