package vaulthttp_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client/clienttest"
)

// The inputs that help shows are taken.
func TestExamplesInHelp(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	u := newUser(t, c, c.RootToken)
	example := regexp.MustCompile(`(write|patch) \S+\n.*\n(?: +needs .*\n)? +input like (.*)`)
	for _, path := range []string{
		"secret/data/app", "secret/metadata/app", "secret/destroy/app", "sys/policies/acl/app",
		"sys/mounts/app", "sys/mounts/app/tune", "sys/auth/app", "sys/auth/app/tune",
	} {
		_, a := u.do("GET", path+"?help=1", "")
		found := example.FindAllStringSubmatch(at(a, "help"), -1)
		if len(found) == 0 {
			t.Errorf("the help of %s has no example: %v", path, a)
		}
		for _, m := range found {
			method := strings.NewReplacer("write", "POST", "patch", "PATCH").Replace(m[1])
			if status, a := u.do(method, path, m[2], "Content-Type: application/merge-patch+json"); status/100 != 2 {
				t.Errorf("%s %s with %s answers %d %v", method, path, m[2], status, a)
			}
		}
	}
}
