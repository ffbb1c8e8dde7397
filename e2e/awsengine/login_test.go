//go:build accept && linux

package awsengine

import (
	"context"
	"encoding/base64"
	"fmt"
	"net/url"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/cloud/aws/iamtest"

	"github.com/conclave-secrets/conclave/client/awsauth"
	"github.com/conclave-secrets/conclave/engine"
)

// authenticates expects a result from a login and from an inline credential.
func (s *stage) authenticates(c issued, want string) {
	s.Helper()
	keys := func(context.Context) (awsauth.Credentials, error) {
		return awsauth.Credentials{AccessKeyID: c.AccessKey, SecretAccessKey: c.SecretKey, SessionToken: c.GetSessionToken()}, nil
	}
	input, err := awsauth.Signer{ServerID: "test", Credentials: keys}.Input(s.Context(), "deploy")
	if err != nil {
		s.Fatal(err)
	}
	_, err = s.Send(engine.Write, "auth/aws/login", input)
	s.says(fmt.Sprint("login: ", err), want)
	r := s.request(engine.Read, "aws/roles/deploy", "")
	r.Certificate, r.Method, r.Role, r.Token = nil, "auth/aws", "deploy", base64.StdEncoding.EncodeToString([]byte(toJSON(input)))
	_, err = s.Do(r)
	s.says(fmt.Sprint("inline: ", err), want)
}

// STS responds to GetCallerIdentity even if a policy denies the session everything.
func TestRevokedSessionCannotAuthenticate(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.enableLogins(s.aws.Config(), deployARN)
		for _, input := range []string{"", `{"role_session_name": "build"}`} {
			c := s.get("sts/deploy", input)
			s.authenticates(c, "<nil>") // caches the inline identity
			s.revoke(c)
			s.authenticates(c, "was revoked")
			wait(5 * time.Second)
			s.authenticates(s.get("sts/deploy", input), "<nil>")
		}
	})
}

func (s *stage) enableLogins(config map[string]any, bound string) {
	s.Policy("reader", `path "aws/roles/*" { capabilities = ["read"] }`)
	s.write("sys/auth/aws", `{"type": "aws"}`)
	config["iam_server_id_header_value"] = "test"
	s.write("auth/aws/config/client", toJSON(config))
	s.write("auth/aws/role/deploy", `{"token_policies": "reader", "bound_iam_principal_arn": "`+bound+`"}`)
}

// Only the session of the revoked lease was recorded.
func TestSessionDeniedByIssueTimeCannotAuthenticate(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.enableLogins(s.aws.Config(), deployARN)
		s.write("aws/roles/deploy", `{"session_revocation": "issue_time"}`)
		other := s.get("sts/deploy", "")
		s.authenticates(other, "<nil>")
		s.revoke(s.get("sts/deploy", ""))
		s.authenticates(other, "was revoked")
		wait(5 * time.Second)
		s.authenticates(s.get("sts/deploy", ""), "<nil>")
	})
}

// Each login assumed the method's role, and looked up the caller's.
func TestRequestsOfTenLogins(t *testing.T) {
	inVirtualTime(t, func(s *stage) {
		s.aws.Reliable()
		s.write("identity/oidc/config", `{"issuer": "https://conclave.example"}`)
		config := s.aws.Config()
		config["access_key"], config["secret_key"], config["role_arn"] = "", "", s.aws.Add("role", "/", "conclave")
		s.enableLogins(config, deployARN+"*")
		c, requests := s.get("sts/deploy", ""), 0
		s.aws.Set(iamtest.Behavior{Trusts: func(string) bool { return true }, Around: func(_ string, _ url.Values, perform func()) bool {
			requests++
			perform()
			return true
		}})
		for range 5 {
			s.authenticates(c, "<nil>") // twice
			wait(time.Minute)
		}
		if requests != 12 {
			s.Errorf("ten logins made %d requests", requests)
		}
		s.aws.Add("role", "/elsewhere/", "deploy")
		s.authenticates(s.get("sts/deploy", ""), "does not allow")
	})
}
