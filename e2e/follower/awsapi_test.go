package follower

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/cloud/aws"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Only the primary serves AWS clients. Their sessions and version IDs stay valid after a failover.
func TestAWSClientsSurviveAFailover(t *testing.T) {
	a, b, _ := paired(t)
	a.must("write", "sys/aws-api/config", fields{"kv_mount": "secret"})
	a.must("write", "sys/policies/acl/app", fields{"policy": `path "secret/data/*" { capabilities = ["read"] }`})
	token := a.token("create", fields{"policies": []string{"app"}})
	issued := a.as(token).must("write", "sys/aws-api/credentials", nil)
	keys := aws.Static(aws.Credentials{
		AccessKeyID: issued.text("access_key_id"), SecretAccessKey: issued.text("secret_access_key"), SessionToken: issued.text("session_token"),
	})
	read := func(s local) (*secretsmanager.Value, error) {
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(s.config.CA)
		transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, DisableKeepAlives: true}
		return secretsmanager.New(transport, keys, "local", s.cluster.Vault[0]+"/aws").Get(t.Context(), "first")
	}
	rejects := func(s local) {
		t.Helper()
		if _, err := read(s); err == nil || !strings.Contains(err.Error(), "primary") {
			t.Errorf("a follower responds with %v", err)
		}
	}
	before, err := read(a)
	if err != nil {
		t.Fatal(err)
	}
	b.catchesUp()
	rejects(b)
	b.promote(false)
	a.becomes("follower")
	a.catchesUp()
	rejects(a)
	testwait.Eventually(t, func() error {
		after, err := read(b)
		if err == nil && after.VersionID != before.VersionID {
			t.Errorf("the version ID changed from %s to %s", before.VersionID, after.VersionID)
		}
		return err
	})
}
