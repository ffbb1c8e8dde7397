//go:build accept && linux

package awsengine

import (
	"path"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
)

// IAM has the same error for a renamed user as for a deleted one.
func TestRenamedUserIsDeleted(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		c := s.get("creds/user", "")
		s.aws.Rename(path.Base(c.Arn), "renamed")
		s.says(s.revoke(c), "deleted the user renamed")
		s.hasNoDynamicUsers()

		c = s.get("creds/user", "")
		s.aws.Rename(path.Base(c.Arn), "replaced")
		s.aws.Add("user", "/", path.Base(c.Arn))
		s.revoke(c)
		s.accepted(false, c)
		if !slices.Contains(s.aws.Users(), path.Base(c.Arn)) {
			s.Error("the user that took the name was deleted")
		}
	})
}

func TestRenamedUserThatCannotBeFoundIsNotRevoked(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		renamed, unchanged := s.get("creds/user", ""), s.get("creds/user", "")
		s.aws.Rename(path.Base(renamed.Arn), "renamed")
		s.aws.Set(iamtest.Behavior{Denied: []string{"GetUser", "ListUsers"}})
		s.revoke(unchanged)
		s.fails(engine.Write, "sys/leases/revoke", renamed.lease, "was deleted or renamed")
		s.aws.Set(iamtest.Behavior{})
		s.skip(time.Hour)
		s.hasNoDynamicUsers()
	})
}

func TestRenamedUserLosesTheKeysOfItsStaticRole(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.write("aws/static-roles/billing", staticRole)
		s.write("aws/rotate-role/billing", "")
		s.aws.Rename("billing", "renamed")
		s.fails(engine.Write, "aws/rotate-role/billing", "", "NoSuchEntity")
		s.Succeeds(engine.Delete, "aws/static-roles/billing", nil)
		if keys := s.aws.Keys("renamed"); len(keys) > 0 {
			s.Errorf("the user still has %d keys", len(keys))
		}
	})
}
