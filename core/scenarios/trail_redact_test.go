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
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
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
	log := auditText(t, s.AuditDir)
	for text, want := range map[string]bool{token: false, password: false, "auth/token/revoke/cvs_sha256:": true, "https://user:hidden@host/x": true} {
		if strings.Contains(log, text) != want {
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

// Only URLs and two networks of MySQL were recognized.
func TestReasonsKeepNoPassword(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "secret/data/db", `{"data": {"password": "first"}}`)
	password := rand.Text()
	reasons := []string{"found app:§@/shop in a chat", "found app:§@(db:3306)/shop", "host=db password=§", "password=§"}
	for _, reason := range reasons {
		if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/rotate/secret/db", `{"compromised": true}`); err == nil {
			t.Fatal("a secret without a rotator was rotated")
		}
		s.Op(engine.Write, "sys/inventory/dismiss/secret/db", `{"reason": "`+strings.Replace(reason, "§", password, 1)+`"}`)
	}
	log := auditText(t, s.AuditDir)
	if strings.Contains(log, password) {
		t.Error("the log has the password")
	}
	for _, reason := range reasons {
		if want := strings.Replace(reason, "§", "hidden", 1); !strings.Contains(log, `"`+want+`"`) {
			t.Errorf("the log lacks %q", want)
		}
	}
}

func auditText(t *testing.T, dir string) string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	for _, file := range files {
		text, _ := os.ReadFile(file) // a directory has no records
		log.Write(text)
	}
	return log.String()
}
