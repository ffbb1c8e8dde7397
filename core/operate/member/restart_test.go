package member

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/cluster"
)

func TestWhoMayRestart(t *testing.T) {
	well := func(id string) cluster.Server {
		return cluster.Server{ID: id + ".1", Voter: true, Ready: true, Index: 5000}
	}
	sealed, behind, standby := well("n3"), well("n3"), well("n4")
	sealed.Ready, behind.Index, standby.Voter, standby.Ready = false, 5000-maxRestartLag-1, false, false
	for _, x := range []struct {
		name    string
		servers []cluster.Server
		want    string
	}{
		{"all serve", []cluster.Server{well("n1"), well("n2"), well("n3")}, ""},
		{"another is sealed", []cluster.Server{well("n1"), well("n2"), sealed}, "n3 is down, sealed"},
		{"another lacks changes", []cluster.Server{well("n1"), well("n2"), behind}, "n3 must catch up"},
		{"a node without a vote is down", []cluster.Server{well("n1"), well("n2"), standby}, ""},
		{"nobody else has the keys", []cluster.Server{well("n1")}, "key shares"},
		{"nobody else has the keys and a vote", []cluster.Server{well("n1"), standby}, "key shares"},
	} {
		if err := hindrance(x.servers, "n1.1"); (err == nil) != (x.want == "") || err != nil && !strings.Contains(err.Error(), x.want) {
			t.Errorf("%s: %v", x.name, err)
		}
	}
}
