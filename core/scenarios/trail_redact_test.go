package scenarios_test

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/trail"
	"github.com/conclave-secrets/conclave/engine"
)

// A token in a mistyped path, and the password of a rejected URL, were logged in cleartext.
func TestMisplacedCredentialsAreNotLogged(t *testing.T) {
	t.Parallel()
	s := coretest.New(t, coretest.Options{}).Unseal()
	token := s.Must(engine.Write, "auth/token/create", &conclavev1.CreateTokenRequest{}).(*conclavev1.LoginResponse).Token
	password := rand.Text()
	for path, input := range map[string]string{
		"auth/token/revoke/" + token: `{}`,
		"sys/policies/acl/a":         `{"policy": "` + token + `"}`,
		"sys/policies/acl/b":         `{"policy": "https://user:` + password + `@host/x"}`,
	} {
		if _, err := s.Do(s.Request(engine.Write, path, &conclavev1.CallRequest{Input: []byte(input)})); err == nil {
			t.Fatalf("a request with %d bytes of path succeeded", len(path))
		}
	}
	files, err := filepath.Glob(filepath.Join(s.AuditDir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	for _, file := range files {
		text, _ := os.ReadFile(file) // a directory has no records
		log.Write(text)
	}
	for text, want := range map[string]bool{token: false, password: false, "auth/token/revoke/cvs_sha256:": true, "https://user:hidden@host/x": true} {
		if strings.Contains(log.String(), text) != want {
			t.Errorf("the log contains %.6s...: %t, want %t", text, !want, want)
		}
	}
}

// BenchmarkRedact measures the two records of a KV request. Compare it with core.BenchmarkDo.
func BenchmarkRedact(b *testing.B) {
	r := &audit.Record{
		Verb: "read", Path: "secret/data/app/db", Mount: "secret/", Identity: audit.Identity{Name: "billing"},
		Policies: []string{"billing", "default"}, Fields: []audit.Field{{Name: "object", Hash: []byte{1}}},
	}
	for b.Loop() {
		trail.Redact(trail.Redact(r))
	}
}
