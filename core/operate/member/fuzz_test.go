package member_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/core/operate/member"
)

// What is read as a join token is written as it was read.
func FuzzJoinToken(f *testing.F) {
	f.Add(member.JoinToken{Cluster: "c", CA: make([]byte, 32), Addresses: []string{"h:1"}, Node: "n2", Secret: "s"}.String())
	f.Add("cjt_e30")
	f.Fuzz(func(t *testing.T, s string) {
		token, err := member.ParseJoinToken(s)
		if err != nil {
			return
		}
		if again, err := member.ParseJoinToken(token.String()); err != nil || again.String() != token.String() {
			t.Errorf("%q is read as %v, and that as %v, %v", s, token, again, err)
		}
	})
}
