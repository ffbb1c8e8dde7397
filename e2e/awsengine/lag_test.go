//go:build accept && linux

package awsengine

import (
	"net/url"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const settling = 2 * time.Minute

func (s *stage) hasNothingLeft() {
	s.Helper()
	s.hasNoDynamicUsers()
	s.says(toJSON(s.JSON(engine.Read, "sys/leases/count", "")), `"lease_count":0`)
}

// An early NoSuchEntity failed a creation, and completed a revocation.
func TestUserThatIAMDoesNotShowYet(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.aws.Reliable()
		s.aws.Set(iamtest.Behavior{ReadLag: time.Minute, WriteLag: 3 * time.Second})
		c := s.get("creds/user", "")
		s.fails(engine.Write, "sys/leases/revoke", c.lease, "waiting until")
		wait(30 * time.Second)
		s.accepted(false, c)
		wait(time.Minute)
		s.hasNothingLeft()

		s.aws.Set(iamtest.Behavior{ReadLag: 90 * time.Second, WriteLag: 90 * time.Second})
		s.fails(engine.Read, "aws/creds/user", "", "NoSuchEntity")
		wait(settling)
		s.hasNothingLeft()
	})
}

func (s *stage) loseResponses(action string, n int) {
	s.aws.Set(iamtest.Behavior{Around: func(sent string, _ url.Values, perform func()) bool {
		if perform(); sent != action {
			return true
		}
		n--
		return n < 0
	}})
}

func TestLostDeletionIsBelievedAfterTheSettlingTime(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		c := s.get("creds/user", "")
		s.loseResponses("DeleteUser", 2) // the first is throttled
		s.fails(engine.Write, "sys/leases/revoke", c.lease, "waiting until")
		s.skip(settling)
		s.hasNothingLeft()
	})
}

// Status 400 stopped the retries of callers.
func TestOutageIsUnavailable(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.loseResponses("AssumeRole", 100)
		if _, err := s.Do(s.request(engine.Read, "aws/sts/deploy", "")); !fault.Is(err, fault.Unavailable) {
			s.Errorf("got %v", err)
		}
	})
}

// Only listed keys were deleted.
func TestStaticKeysThatIAMDoesNotListYet(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.write("aws/static-roles/billing", staticRole) // loses the response with its first key
		s.hasKeys("billing", s.get("static-creds/billing", "").AccessKey)
		s.aws.Set(iamtest.Behavior{ReadLag: time.Minute})
		s.write("aws/rotate-role/billing", "")
		s.write("aws/rotate-role/billing", "")
		s.Succeeds(engine.Delete, "aws/static-roles/billing", nil)
		s.hasKeys("billing")
	})
}
