//go:build linux

package issuers

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha1"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"testing"

	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// MinIO starts a server with an access key that has the permissions of its user.
func MinIO(t testing.TB) *Issuer { return startMinIO(t, false) }

// RestrictedMinIO is MinIO with a key that has a policy of its own.
func RestrictedMinIO(t testing.TB) *Issuer { return startMinIO(t, true) }

// MinIOTrusting starts a server that exchanges the tokens of an OIDC issuer for sessions. It
// returns the ARN of the role for each audience.
func MinIOTrusting(t testing.TB, issuer, ca string, audiences ...string) (s *Server, roles []string) {
	s = newServer(t)
	s.env = append(s.env, "SSL_CERT_FILE="+s.write("ca.crt", ca))
	for i, audience := range audiences {
		for name, value := range map[string]string{"CONFIG_URL": issuer + "/.well-known/openid-configuration", "CLIENT_ID": audience, "ROLE_POLICY": "readwrite"} {
			s.env = append(s.env, fmt.Sprintf("MINIO_IDENTITY_OPENID_%s_ROLE%d=%s", name, i, value))
		}
		id := sha1.Sum([]byte(audience))
		roles = append(roles, "arn:minio:iam:::role/"+base64.RawURLEncoding.EncodeToString(id[:]))
	}
	s.serveMinIO(rand.Text())
	return s, roles
}

func (s *Server) serveMinIO(root string) {
	program := dbtest.CondaProgram(s.t, "minio", "minio-server", "minio")
	s.env = append(s.env, "MINIO_ROOT_USER=operator", "MINIO_ROOT_PASSWORD="+root, "MINIO_UPDATE=off", "MINIO_BROWSER=off", "MINIO_CALLHOME_ENABLE=off",
		"MC_HOST_test=http://operator:"+root+"@"+s.Address)
	s.command = []string{program, "server", "--quiet", "--address", s.Address, "--console-address", "127.0.0.1:0", s.path("data")}
	s.Start()
}

func startMinIO(t testing.TB, restricted bool) *Issuer {
	mc := dbtest.CondaProgram(t, "minio", "minio-client", "mc")
	s, root, password := newServer(t), rand.Text(), rand.Text()[:12]+awkward
	s.serveMinIO(root)
	i := &Issuer{Server: s, Recipe: "minio-key", Environment: []string{"MINIO_URL=http://" + s.Address}, Value: rand.Text()[:12] + awkward, ID: "first"}
	i.Login = func(value, id string) error {
		c, err := minio.New(s.Address, &minio.Options{Creds: credentials.NewStaticV4(id, value, ""), MaxRetries: 1})
		if err != nil {
			return err
		}
		_, err = c.ListBuckets(context.Background())
		if code := minio.ToErrorResponse(err).Code; code == "InvalidAccessKeyId" || code == "SignatureDoesNotMatch" {
			return ErrRejected
		}
		return err
	}
	i.Keys = func() (keys []string) {
		for line := range bytes.Lines(s.run(mc, "--json", "admin", "user", "svcacct", "ls", "test", "shop")) {
			var key struct {
				AccessKey string
				Policy    json.RawMessage
			}
			s.must(json.Unmarshal(line, &key))
			s.must(json.Unmarshal(s.run(mc, "--json", "admin", "user", "svcacct", "info", "test", key.AccessKey), &key))
			keys = append(keys, string(key.Policy))
		}
		return keys
	}
	testwait.Eventually(t, func() error { return i.Login(root, "operator") })
	s.run(mc, "admin", "user", "add", "test", "shop", password)
	s.run(mc, "admin", "policy", "attach", "test", "readwrite", "--user", "shop")
	add := []string{"admin", "user", "svcacct", "add", "test", "shop", "--access-key", i.ID, "--secret-key", i.Value}
	if restricted {
		add = append(add, "--policy", s.write("policy.json", `{"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": ["s3:ListAllMyBuckets"], "Resource": ["arn:aws:s3:::*"]}]}`))
		i.Environment = append(i.Environment, "MINIO_USER=shop", "MINIO_PASSWORD="+password)
	}
	s.run(mc, add...)
	return i
}
