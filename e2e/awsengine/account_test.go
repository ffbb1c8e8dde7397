//go:build accept && linux

package awsengine

import (
	"path"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/awsaccount"
	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"
	"github.com/conclave-secrets/conclave/internal/cloud/cloudtest"
)

// TestAccount uses a real account if it is given one. Its IAM user has no permissions.
func TestAccount(t *testing.T) {
	env := cloudtest.Real(t, "AWS_REGION", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
	if env == nil {
		inVirtualTime(t, func(s *stage) {
			s.useAccount(s.aws.Config(), aws.NewIAM(s.aws, aws.Static(s.aws.Admin), s.aws.URL, ""))
		})
		return
	}
	keys := aws.Static{AccessKeyID: env["AWS_ACCESS_KEY_ID"], SecretAccessKey: env["AWS_SECRET_ACCESS_KEY"]}
	config := map[string]any{"access_key": keys.AccessKeyID, "secret_key": keys.SecretAccessKey, "iam_endpoint": "", "sts_endpoint": ""}
	newStageOn(t, iamtest.Unstarted(), awsaccount.Internet).useAccount(config, aws.NewIAM(awsaccount.Internet(false), keys, "", env["AWS_REGION"]))
}

func (s *stage) useAccount(config map[string]any, iam *aws.IAM) {
	const denyAll = `{"Version": "2012-10-17", "Statement": [{"Effect": "Deny", "Action": "*", "Resource": "*"}]}`
	s.write("aws/config/root", toJSON(config))
	s.write("aws/roles/test", toJSON(map[string]string{"credential_type": "iam_user", "user_path": "/conclave-test/", "policy_document": denyAll}))
	c := lease.Answer(s.Must(engine.Read, "aws/creds/test", new(conclavev1.CallRequest))).(*conclavev1.AWSEngineCredentials)
	user := path.Base(c.Arn)
	defer func() {
		_, err := s.Do(s.request(engine.Write, "sys/leases/revoke-prefix/aws/creds/test", ""))
		for deadline := time.Now().Add(2 * settling); time.Now().Before(deadline); wait(time.Second) {
			if _, found := iam.Principal(s.Context(), "user", user); aws.HasCode(found, aws.NoSuchEntity) {
				return
			}
		}
		s.Errorf("the IAM user %s is left: %v", user, err)
	}()
	s.enableLogins(config, c.Arn)
	s.authenticates(issued{AWSEngineCredentials: c}, "<nil>")
	s.write("aws/static-roles/test", `{"username": "`+user+`", "rotation_period": "1h"}`)
	s.write("aws/rotate-role/test", "")
	s.Succeeds(engine.Delete, "aws/static-roles/test", nil)
}
