package govern_test

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine/pki"
	"github.com/conclave-secrets/conclave/engine/ssh"
	"github.com/conclave-secrets/conclave/internal/codec"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/internal/exposure/logins"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// hasLeaks is hasFindings for the leak status. The checklist's count must agree.
func hasLeaks(s *scenario.Stage, want string) {
	s.Helper()
	<-time.After(20 * time.Second)
	var got []string
	for _, f := range s.Findings() {
		got = append(got, f.Place.GetPath()+":"+f.Leak)
	}
	root, _ := s.Services.Host.View()
	coverage, err := findings.CoverageOf(root, s.Node.Now())
	if slices.Sort(got); err != nil || strings.Join(got, " ") != want || coverage[0].Open != strings.Count(want, ":open") {
		s.Fatalf("the leaks are %q, want %q; the coverage is %v, %v", got, want, coverage[0], err)
	}
}

// The state gone counted as resolved, and a replaced value in a Git history did not.
func TestLeakBelongsToTheCredential(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		addTeam(s, "web")
		storeAndRetire(s, "web/shop/prod/a", "old")
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "value"), scenario.Found("b", "value"), scenario.Found("old", "old")))
		hasLeaks(s, "a:open b:open old:closed")
		s.Report("repo", scenario.FilesReport())
		s.Advance(31 * 24 * time.Hour)
		hasLeaks(s, "a:open b:open")
		hasFindings(s, "a:gone b:gone")

		s.Report("repo", scenario.FilesReport(scenario.Found("b", "value")))
		hasFindings(s, "a:gone b:unmanaged")
		path := "sys/findings/close/" + findingAt(s, "a").Id
		s.Policy("service", `path "sys/findings*" { capabilities = ["update", "sudo"] }`)
		s.Policy("reader", `path "sys/findings" { capabilities = ["read"] }`)
		tokenWith := func(policy string) string {
			return s.Token(&conclavev1.CreateTokenRequest{Policies: []string{policy}}).Token
		}
		if _, err := s.As(tokenWith("service"), engine.Write, path, `{"reason": "r"}`); !fault.Is(err, fault.Denied) {
			t.Errorf("the statement of a service: %v", err)
		}
		s.Op(engine.Write, path, `{"reason": "revoked at the vendor"}`)
		hasLeaks(s, "a:closed b:closed")
		if !strings.Contains(s.AuditText(), "revoked at the vendor") {
			t.Error("the audit log lacks the statement")
		}
		for _, f := range s.By(tokenWith("reader")).Findings() {
			if f.Closure != nil || f.Id == findingAt(s, "b").Id && f.Leak != "unknown" {
				t.Errorf("a caller without sudo sees %v", f)
			}
		}

		s.Store("b", "value")
		hasLeaks(s, "a:open b:open")
		if _, err := s.As("", engine.Write, path, `{"reason": "r"}`); !fault.Is(err, fault.Precondition) {
			t.Errorf("closing a live value: %v", err)
		}
		s.Op(engine.Delete, path, "")
		s.Op(engine.Delete, "secret/metadata/b", "")
		hasLeaks(s, "a:open b:open")
	})
}

// The generate rotator replaced an adopted password, which its database still accepted.
func TestOnlyTheIssuerRevokesAnAdoptedValue(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		for _, name := range []string{"a", "b"} {
			s.Store(name, "first "+name)
			s.Op(engine.Write, "secret/metadata/"+name, `{"custom_metadata": {"issued_by": "elsewhere"}}`)
			s.Op(engine.Write, "secret/metadata/"+name, `{"custom_metadata": {"note": "replaces the other keys"}}`)
		}
		s.Op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/*", "max_age": "900d", "rotator": "generate"}`)
		defer s.RunJobs("rotation-steps")()
		if _, err := s.As("", engine.Write, "sys/rotation/rotate/secret/a", ""); !strings.Contains(fmt.Sprint(err), "at its issuer") {
			t.Errorf("the rotation: %v", err)
		}
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "first a"), scenario.Found("b", "first b")))
		hasFindings(s, "a:live b:live")
		s.Store("a", "second")
		s.Store("b", "second")
		hasFindings(s, "a:outdated b:outdated")
		hasLeaks(s, "a:open b:open")
		s.Op(engine.Write, "secret/metadata/a", `{"custom_metadata": {"issued_by": "elsewhere", "retired_version": "1"}}`)
		s.Op(engine.Delete, "secret/metadata/b", "")
		hasLeaks(s, "a:open b:open") // neither is in a directory of the source's team
		s.Op(engine.Write, "secret/metadata/a", `{"custom_metadata": {"issued_by": ""}}`)
		s.Op(engine.Write, "sys/rotation/rotate/secret/a", "")
	})
}

// An adopted secret kept its deadline after it was replaced.
func TestNewValueClearsTheDeadlineOfAnAdoption(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	due := s.Node.Now().Add(time.Hour).UTC().Truncate(time.Second)
	s.Store("a", "first")
	s.Must(engine.Write, "secret/metadata/a", &conclavev1.WriteMetadataRequest{Metadata: &conclavev1.Metadata{
		Expires: timestamppb.New(due), CustomMetadata: &conclavev1.CustomMetadata{Fields: map[string]string{"replace_by": due.Format(time.RFC3339)}},
	}})
	for _, value := range []string{"first", "second"} {
		s.Store("a", value)
		root, _ := s.Services.Host.View()
		if item, err := s.Services.Inventory.Find(root.Begin(false), s.Node.Now(), "secret/a"); err != nil || item.Expires.IsZero() != (value == "second") {
			t.Errorf("with the %s value: %v, %v", value, item, err)
		}
	}
}

// Tokens were compared only with the class token, and keys only with KV secrets.
func TestEveryKindOfCredentialIsCompared(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		newKey := func() (key, csr string) {
			_, private, _ := ed25519.GenerateKey(nil)
			der, _ := x509.MarshalPKCS8PrivateKey(private)
			request, _ := x509.CreateCertificateRequest(nil, new(x509.CertificateRequest), private)
			return string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request}))
		}
		s.Op(engine.Write, "sys/mounts/pki", `{"type": "pki"}`)
		s.Op(engine.Write, "sys/mounts/ssh", `{"type": "ssh"}`)
		ca := s.Op(engine.Write, "pki/root/generate/exported", `{"common_name": "root", "key_type": "ec", "ttl": "100h"}`)
		s.Op(engine.Write, "pki/roles/web", `{"allow_any_name": true, "key_type": "ec", "ttl": "1h"}`)
		leaf := s.Op(engine.Write, "pki/issue/web", `{"common_name": "a.example"}`)
		sshKey, _ := newKey()
		s.Op(engine.Write, "ssh/config/ca", fmt.Sprintf(`{"private_key": %q}`, sshKey))
		serverKey, csr := newKey()
		s.Must(engine.Write, "sys/enrollment/enroll", &conclavev1.EnrollRequest{Token: s.EnrollmentToken("web1").Token, Csr: csr})
		s.Store("file", `db:5432:shop:shop:in\\:file`)
		withoutPublicKey := scenario.Found("ca", ca.Text("private_key"))
		withoutPublicKey.PublicKeySha256 = nil
		s.Report("repo", scenario.FilesReport(
			withoutPublicKey, scenario.Found("leaf", leaf.Text("private_key")), scenario.Found("ssh", sshKey), scenario.Found("server", serverKey),
			scenario.Found("token", s.Token(new(conclavev1.CreateTokenRequest)).Token), scenario.Found("file", "in:file"), scenario.Found("other", "other"),
		))
		hasFindings(s, "ca:live file:live leaf:live other:unmanaged server:live ssh:live token:live")
		if findingAt(s, "other").NotCompared == "" {
			t.Error("an unmanaged finding does not say what was left out")
		}
		s.Op(engine.Write, "pki/revoke", fmt.Sprintf(`{"serial_number": %q}`, leaf.Text("serial_number")))
		s.Op(engine.Delete, findingAt(s, "server").Matches[0].Path, "")
		s.Op(engine.Delete, "ssh/config/ca", "") // hosts still trust it
		hasLeaks(s, "ca:open file:open leaf:closed other:open server:closed ssh:open token:open")
	}, pki.Engine(), ssh.Engine())
}

func addTeam(s *scenario.Stage, name string) {
	s.Op(engine.Write, "sys/teams/"+name, `{"environments": ["dev", "prod"]}`)
}

func storeAndRetire(s *scenario.Stage, path, value string) {
	s.Store(path, value)
	s.Store(path, "next")
	s.Op(engine.Write, "secret/metadata/"+path, `{"custom_metadata": {"issued_by": "elsewhere", "retired_version": "1"}}`)
}

func TestWritesCloseNoLeak(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		addTeam(s, "web")
		addTeam(s, "other")
		const own = "web/shop/prod/"
		storeAndRetire(s, own+"retired", "retired")
		storeAndRetire(s, "other/shop/prod/a", "foreign")
		storeAndRetire(s, own+"metadata", "metadata")
		s.Op(engine.Write, "secret/data/"+own+"field", `{"data": {"password": "field"}}`)
		s.Store("copy", "copy")
		s.Op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/copy", "max_age": "900d", "rotator": "generate"}`)
		defer s.RunJobs("rotation-steps")()
		rotate := func() {
			s.Op(engine.Write, "sys/rotation/rotate/secret/copy", `{"compromised": true}`)
			<-time.After(20 * time.Second)
		}
		rotate()
		var generated struct{ Password string }
		if err := json.Unmarshal(s.Must(engine.Read, "secret/data/copy", new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Value.GetObject(), &generated); err != nil {
			t.Fatal(err)
		}
		report := scenario.FilesReport(scenario.Found("generated", generated.Password))
		for _, value := range []string{"copy", "field", "foreign", "metadata", "retired"} {
			report.Findings = append(report.Findings, scenario.Found(value, value))
		}
		s.Report("repo", report)
		hasLeaks(s, "copy:open field:open foreign:open generated:open metadata:closed retired:closed")
		rotate()
		s.Op(engine.Write, "secret/data/"+own+"field", `{"data": {"note": "oops"}}`)
		s.Op(engine.Write, "secret/metadata/"+own+"metadata", `{"custom_metadata": {"retired_version": ""}}`)
		hasLeaks(s, "copy:open field:open foreign:open generated:closed metadata:open retired:closed")
	})
}

func TestLiveValueVoidsAStatement(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		const rules = `path "sys/findings*" { capabilities = ["read", "update"] }`
		s.Policy("owner", rules)
		owner := s.Person("bob", "owner")
		s.AddSource("repo", "bob")
		s.Store("a", "value")
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "value")))
		hasLeaks(s, "a:open")
		path := "sys/findings/close/" + findingAt(s, "a").Id
		seen := func() *conclavev1.Finding {
			return owner.Must(engine.Read, "sys/findings", new(conclavev1.FindingsRequest)).(*conclavev1.Findings).Findings[0]
		}
		owner.Must(engine.Write, path, &conclavev1.FindingClosure{Reason: "r"})
		s.Advance(time.Minute)
		hasLeaks(s, "a:open")
		s.Store("a", "second")
		hasLeaks(s, "a:open")
		if f := seen(); f.Leak != "closed" || f.Closure.GetFinding() != f.Id {
			t.Errorf("the owner learns of the match: %v", f)
		}
		s.Policy("owner", rules+"\n"+`path "secret/*" { capabilities = ["read"] }`)
		if f := seen(); f.Leak != "open" {
			t.Errorf("a reader of the secret sees %v", f)
		}
		s.Op(engine.Write, path, `{"reason": "r"}`)
		hasLeaks(s, "a:closed")
		s.Store("a", "value")
		s.Store("a", "third")
		hasLeaks(s, "a:open")
	})
}

func TestLeakClosesOnlyForTheReplacedAccount(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		addTeam(s, "web")
		at := func(path, user, host, machine string) *conclavev1.ReportedFinding {
			f := scenario.Found(path, "value")
			f.Accounts = []*logins.Account{logins.AccountOn(machine, codec.Account{Kind: "postgresql", Host: host, User: user})}
			return f
		}
		retire := func(name string, f *conclavev1.ReportedFinding) {
			storeAndRetire(s, "web/shop/prod/"+name, "value")
			list, _ := json.Marshal(f.Accounts)
			s.Op(engine.Write, "secret/metadata/web/shop/prod/"+name, fmt.Sprintf(`{"custom_metadata": {"retired_version": "1", "rejected_by": %q}}`, list))
		}
		s.Report("repo", scenario.FilesReport(
			scenario.Found("bare", "value"), at("both", "shop", "localhost", "web1"), at("both", "shop", "two", ""),
			at("machine", "shop", "localhost", "web2"), at("same", "shop", "127.0.0.1", "web1"), at("user", "wiki", "localhost", "web1"),
		))
		retire("a", at("", "shop", "localhost", "web1"))
		hasLeaks(s, "bare:closed both:open machine:open same:closed user:open")
		if got := logins.Describe(findingAt(s, "both").OpenAccounts); got != "postgresql shop at two:5432" {
			t.Errorf("open accounts: %s", got)
		}
		s.Policy("reader", `path "sys/findings" { capabilities = ["read"] }`)
		for _, f := range s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}}).Token).Findings() {
			if len(f.Accounts)+len(f.OpenAccounts) > 0 {
				t.Errorf("a caller who sees no places sees %v", f)
			}
		}
		retire("b", at("", "shop", "two", ""))
		s.Op(engine.Write, "secret/data/web/shop/prod/c", `{"data": {"host": "three", "port": 5432, "username": "shop", "password": "value"}}`)
		storeAndRetire(s, "web/shop/prod/c", "second")
		hasLeaks(s, "bare:closed both:closed machine:open same:closed user:open")
		s.Op(engine.Write, "sys/findings/close/"+findingAt(s, "user").Id, `{"reason": "r"}`)
		hasLeaks(s, "bare:closed both:closed machine:open same:closed user:closed")
		s.Report("repo", scenario.FilesReport(at("both", "shop", "three", ""), scenario.Found("machine", "value"), at("user", "wiki", "two", "")))
		hasLeaks(s, "bare:closed both:closed machine:open same:closed user:open")
	})
}

// A caller who could not read the secret saw a live finding as gone once its copy was removed.
func TestOnlyAFindingThatIsKnownNotToBeLiveIsGone(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.Store("db", "value")
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "value"), scenario.Found("b", "another")))
		hasFindings(s, "a:live b:unmanaged")
		s.Report("repo", scenario.FilesReport())
		hasFindings(s, "a:live b:gone")

		s.Policy("reader", `path "sys/findings" { capabilities = ["read"] }`)
		seen := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}}).Token).Findings()
		if len(seen) != 2 {
			t.Fatalf("a caller without sudo sees %v", seen)
		}
		for _, f := range seen {
			if f.State != "open" || f.Removed == nil {
				t.Errorf("a caller who cannot read the secret sees %v", f)
			}
		}
	})
}
