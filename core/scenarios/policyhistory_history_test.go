package scenarios_test

import (
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
)

func history(s *coretest.Stage, name string, version uint32) *conclavev1.PolicyHistory {
	return s.Must(engine.Read, "sys/policies/history/"+name, &conclavev1.PolicyHistoryRequest{Version: version}).(*conclavev1.PolicyHistory)
}

func writePolicyVersion(s *coretest.Stage, name, comment string) {
	s.Must(engine.Write, "sys/policies/acl/"+name, &conclavev1.WritePolicyRequest{Policy: "# " + comment + "\n" + `path "a" { capabilities = ["read"] }`})
}

func TestVersions(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	alice, bob := s.Person("alice"), s.Person("bob")
	writePolicyVersion(alice, "app", "one")
	writePolicyVersion(bob, "app", "one")
	writePolicyVersion(bob, "app", "two")
	writePolicyVersion(bob, "app/child", "other")
	alice.JSON(engine.Delete, "sys/policies/acl/app", "")
	writePolicyVersion(bob, "app", "one")
	writePolicyVersion(bob, "default", "replaced")
	for name, want := range map[string]string{
		"app": "1 alice false; 2 bob false; 3 alice true; 4 bob false; ", "default": "1  false; 2 bob false; ",
	} {
		got := ""
		for _, v := range history(s, name, 0).Versions {
			got += fmt.Sprintf("%d %s %t; ", v.Version, v.Author, v.Deleted)
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
	if got := history(s, "app", 2).Versions[0].Diff; !strings.Contains(got, "\n-# one\n+# two\n path") {
		t.Errorf("got the diff %s", got)
	}
	s.Rejects(engine.Read, "sys/policies/history/app", `{"version": 5}`, "versions 1 to 4")
	s.Rejects(engine.Read, "sys/policies/history/none", "", "no such policy")
}

func TestDroppedVersionsAreReported(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	for i := range 18 {
		writePolicyVersion(s, "large", strings.Repeat("x", 500<<10+i))
	}
	if h := history(s, "large", 0); !h.Dropped || len(h.Versions) != 16 || h.Versions[0].Version != 3 {
		t.Errorf("got %v", h)
	}
}

func TestRestrictionsOfAPolicyCoverItsHistory(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	s.Policy("auditor", `path "sys/policies/*" { capabilities = ["read"] }
		path "sys/policies/acl/denied" { capabilities = ["deny"] }
		path "sys/policies/acl/controlled" {
			capabilities = ["read"]
			control_group { factor "f" { identity { group_names = ["g"] approvals = 1 } } }
		}`)
	auditor := s.Person("ann", "auditor")
	history(auditor, "auditor", 1)
	for _, name := range []string{"denied", "controlled"} {
		writePolicyVersion(s, name, "one")
		auditor.Rejects(engine.Read, "sys/policies/history/"+name, `{"version": 1}`, "includes its history")
	}
}
