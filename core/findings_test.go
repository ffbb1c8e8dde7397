package core_test

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func (s *stage) source(name, owner string) {
	s.Helper()
	s.must(engine.Write, "sys/findings/sources/"+name, &conclavev1.FindingSource{Owner: owner})
}

func found(path, value string) *conclavev1.ReportedFinding {
	digest := fingerprint.Digest([]byte(value))
	return &conclavev1.ReportedFinding{Place: &conclavev1.FindingPlace{Path: path, Line: 1, Rule: "test"}, Class: "password", Digest: digest[:]}
}

// files returns a complete report on a work tree.
func files(all ...*conclavev1.ReportedFinding) *conclavev1.FindingReport {
	return &conclavev1.FindingReport{Kind: "files", Paths: []string{"."}, Complete: true, Findings: all}
}

func (s *stage) report(source string, r *conclavev1.FindingReport) {
	s.Helper()
	s.must(engine.Write, "sys/findings/report/"+source, r)
}

func (s *stage) findings() []*conclavev1.Finding {
	s.Helper()
	return s.must(engine.Read, "sys/findings", &conclavev1.FindingsRequest{State: "all"}).(*conclavev1.Findings).Findings
}

// settleFindings runs the job until every report is filed and compared.
func (s *stage) settleFindings() {
	s.Helper()
	defer s.RunJobs("findings")()
	testwait.Eventually(s, func() error {
		if err := s.hasBelow("core/findings/reports/", 0); err != nil {
			return err
		}
		if slices.ContainsFunc(s.findings(), func(f *conclavev1.Finding) bool { return f.State == "open" }) {
			return fmt.Errorf("a finding is not compared")
		}
		return nil
	})
}

// hasFindings lets the jobs work for some virtual time, and compares "PATH:STATE" of all findings.
func (s *stage) hasFindings(want string) {
	s.Helper()
	<-time.After(20 * time.Second)
	var got []string
	for _, f := range s.findings() {
		got = append(got, f.Place.GetPath()+":"+f.State)
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		s.Fatalf("the findings are %q, want %q", got, want)
	}
}

func (s *stage) findingAt(path string) *conclavev1.Finding {
	s.Helper()
	all := s.findings()
	return all[slices.IndexFunc(all, func(f *conclavev1.Finding) bool { return f.Place.GetPath() == path })]
}

func (s *stage) store(path, value string) {
	s.Helper()
	s.must(engine.Write, "secret/data/"+path, classed(value, conclavev1.Class_CLASS_PASSWORD))
}

// withFindings runs a test in virtual time, with the source "repo" and the job.
func withFindings(t *testing.T, test func(t *testing.T, s *stage)) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.source("repo", "web")
		defer s.RunJobs("findings")()
		test(t, s)
	})
}

func TestFindingsFollowTheStore(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		s.hook("ops", "https://hooks.example/", "finding.*") // no job delivers
		s.op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
		s.op(engine.Write, "plain/db", fmt.Sprintf(`{"url": "postgres://app:%s@db/x"}`, "in%2Furl"))
		s.store("a", "old")
		s.store("a", "current")
		token := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}})
		leaked := found("token", token.Token)
		leaked.Class = "token"
		s.report("repo", files(found("current", "current"), found("old", "old"), found("url", "in/url"), found("other", "other"), leaked))
		s.hasFindings("current:live old:outdated other:unmanaged token:live url:live")
		if m := s.findingAt("url").Matches; len(m) != 1 || m[0].Path != "plain/db" || m[0].Field != "url" {
			t.Errorf("the matches are %v", m)
		}

		s.store("a", "next")
		s.store("b", "other")
		s.op(engine.Write, "plain/db", `{"url": "replaced"}`)
		s.op(engine.Write, "auth/token/revoke-accessor", `{"accessor": "`+token.Accessor+`"}`)
		s.hasFindings("current:outdated old:outdated other:live token:outdated url:outdated")

		// A leak stays open until the value is replaced.
		s.store("a", "old")
		s.report("repo", files())
		s.hasFindings("current:gone old:live other:live token:gone url:gone")
		s.report("repo", files(found("other", "other")))
		s.op(engine.Delete, "secret/metadata/b", "")
		s.later(31 * 24 * time.Hour)
		s.hasFindings("old:live other:unmanaged")

		var events []string
		for _, e := range s.pendingEvents() {
			if e.Data["finding"] == s.findingAt("other").Id {
				events = append(events, e.Type+" "+e.Data["state"])
			}
		}
		if got := strings.Join(events, ", "); got != "finding.created unmanaged, finding.changed live, finding.changed live, finding.changed live, finding.changed unmanaged" {
			t.Errorf("the events are %s", got)
		}
		entries := s.must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Kind: "finding"}).(*conclavev1.Inventory).Credentials
		if len(entries) != 1 || entries[0].Owner != "web" || entries[0].Path != "sys/findings/id/"+s.findingAt("other").Id {
			t.Errorf("the inventory has %v", entries)
		}
		s.op(engine.Delete, "sys/findings/sources/repo", "")
		s.source("repo", "other")
		s.hasFindings("")
		if err := s.hasBelow("core/findings/id/", 0); err != nil {
			t.Error(err)
		}
	})
}

func TestReportClosesOnlyItsScope(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		s.source("elsewhere", "web")
		s.report("repo", files(found("app/a", "1"), found("app2/b", "2"), found("lib.jar!c", "3")))
		for _, change := range []func(r *conclavev1.FindingReport){
			func(r *conclavev1.FindingReport) { r.Complete = false },
			func(r *conclavev1.FindingReport) { r.Kind = "git" },
			func(r *conclavev1.FindingReport) { r.Target = "another-host" },
			func(r *conclavev1.FindingReport) { r.Settings = "fewer-rules" },
			func(r *conclavev1.FindingReport) { r.Paths = []string{"ap", "app/a/b"} },
			func(r *conclavev1.FindingReport) { r.Excluded = []string{"app", "app2", "lib.jar"} },
		} {
			r := files()
			change(r)
			s.report("repo", r)
		}
		s.report("elsewhere", files())
		s.hasFindings("app/a:unmanaged app2/b:unmanaged lib.jar!c:unmanaged")
		id := s.findingAt("app/a").Id

		s.report("repo", &conclavev1.FindingReport{Kind: "files", Complete: true, Paths: []string{"app", "lib.jar"}})
		s.hasFindings("app/a:gone app2/b:unmanaged lib.jar!c:gone")

		moved := found("app/a", "1")
		moved.Place.Line = 9
		s.report("repo", &conclavev1.FindingReport{Kind: "files", ScanId: "parts", Findings: []*conclavev1.ReportedFinding{moved, moved}})
		s.report("repo", &conclavev1.FindingReport{Kind: "files", ScanId: "parts", Complete: true})
		s.hasFindings("app/a:unmanaged app2/b:gone lib.jar!c:gone")
		if f := s.findingAt("app/a"); f.Id != id || f.Place.Line != 9 {
			t.Errorf("the finding that returned is %v", f)
		}
	})
}

func TestFindingStaysLiveUntilEveryCopyIsReplaced(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		for i := range 80 {
			s.store(fmt.Sprintf("copy/%02d", i), "shared")
		}
		s.report("repo", files(found("a", "shared")))
		s.hasFindings("a:live")
		if !s.findingAt("a").MoreMatches {
			t.Error("the list of matches is cut off silently")
		}
		for i := range 79 {
			s.store(fmt.Sprintf("copy/%02d", i), "new")
		}
		s.hasFindings("a:live")
		if f := s.findingAt("a"); f.MoreMatches || f.Matches[0].Path != "secret/copy/79" {
			t.Errorf("the finding is %v", f)
		}
		s.store("copy/79", "new")
		s.hasFindings("a:outdated")
	})
}

func TestFindingIsLiveDuringTheGracePeriod(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		s.store("a", "first")
		s.op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/*", "max_age": "900d", "rotator": "generate", "grace": "1h"}`)
		s.report("repo", files(found("a", "first")))
		s.hasFindings("a:live")
		defer s.RunJobs("rotation-steps")()
		s.op(engine.Write, "sys/rotation/rotate/secret/a", "")
		s.hasFindings("a:live")
		s.op(engine.Write, "sys/rotation/rotate/secret/a", `{"compromised": true}`)
		s.hasFindings("a:outdated")
	})
}

func TestOnlyUnguessableValuesRotateAutomatically(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		long, unasked, host := "0123456789"+rand.Text(), "0123456789"+rand.Text(), "db.production.internal.example.com"
		s.store("long", long)
		s.store("unasked", unasked)
		s.store("short", "summer24")
		s.must(engine.Write, "secret/data/host", &conclavev1.CallRequest{Input: []byte(`{"data": {"host": "` + host + `"}}`)})
		s.op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/*", "max_age": "900d", "rotator": "generate"}`)
		s.must(engine.Write, "sys/findings/sources/auto", &conclavev1.FindingSource{Owner: "web", AutoRotate: true})
		defer s.RunJobs("rotation-steps")()
		s.report("auto", files(found("long", long), found("short", "summer24"), found("host", host)))
		s.report("repo", files(found("unasked", unasked)))
		s.hasFindings("host:live long:outdated short:live unasked:live")
		if marked := s.must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Compromised: true}).(*conclavev1.Inventory).Credentials; len(marked) != 0 {
			t.Errorf("a guess has marked %v", marked)
		}
	})
}

func TestAcceptingAFindingNeedsASecondPerson(t *testing.T) {
	withFindings(t, func(t *testing.T, s *stage) {
		s.report("repo", files(found("a", "value")))
		s.hasFindings("a:unmanaged")
		id, until := s.findingAt("a").Id, s.node.Now().Add(time.Hour).Format(time.RFC3339)
		alice, bob := s.newApprover("alice"), s.newApprover("bob")
		alice.op(engine.Write, "sys/findings/accept/"+id, `{"reason": "a fixture", "expires": "`+until+`"}`)
		_, own := alice.as("", engine.Write, "sys/findings/approve/"+id, "")
		_, changed := bob.as("", engine.Write, "sys/findings/approve/"+id, `{"reason": "another"}`)
		if !fault.Is(own, fault.Denied) || !fault.Is(changed, fault.Precondition) {
			t.Errorf("the requester's approval: %v; one for another reason: %v", own, changed)
		}
		s.hasFindings("a:unmanaged")
		bob.op(engine.Write, "sys/findings/approve/"+id, "")
		s.hasFindings("a:accepted")
		s.store("a", "value")
		s.hasFindings("a:live")
		bob.op(engine.Write, "sys/findings/approve/"+id, "")
		s.hasFindings("a:accepted")
		s.later(time.Hour)
		s.hasFindings("a:live")
	})
}

func TestFindingsSurviveARekeyUnderANewKey(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.source("repo", "web")
	s.report("repo", files(found("a", "value")))
	s.settleFindings()
	path := "core/findings/id/" + s.findingAt("a").Id
	stored := func() []byte {
		root, _ := s.core.Host().View()
		r, err := state.Read(root.Begin(false), path, new(peerv1.FindingRecord))
		if err != nil {
			t.Fatal(err)
		}
		return r.Fingerprint
	}
	before := stored()
	s.report("repo", files(found("a", "value"))) // queued under the old key
	s.rekeyBy(s.init.Shares)
	s.store("a", "value")
	defer s.RunJobs("findings")()
	testwait.Eventually(t, func() error {
		if all := s.findings(); len(all) != 1 || all[0].State != "live" || all[0].Removed != nil || bytes.Equal(stored(), before) {
			return fmt.Errorf("the findings are %v", all)
		}
		return s.hasBelow("core/findings/reports/", 0)
	})
}

// A snapshot is the encrypted records, so this also holds for someone who can decrypt one.
func TestClusterKeepsNoValueOrDigestOfAFinding(t *testing.T) {
	t.Parallel()
	s, value, place := setUp(t).unseal(), rand.Text(), rand.Text()
	s.hook("ops", "https://hooks.example/", "*")
	s.source("repo", "web")
	r := files(found(place, value))
	r.Target, r.Paths = place, []string{place}
	s.report("repo", r)
	records := func() (all string) {
		root, _ := s.core.Host().View()
		for path := range root.Scan("", "") {
			record, _, _ := root.Get(path)
			all += fmt.Sprint(path, record.Index) + string(record.Value)
		}
		return all
	}
	kept := records()
	s.settleFindings()
	s.must(engine.Read, "sys/findings/id/"+s.findings()[0].Id, new(conclavev1.Nothing))
	kept += records()
	told := s.recorded() + s.Logged.String() + fmt.Sprint(s.pendingEvents())
	plain := sha256.Sum256([]byte(value))
	for _, secret := range [][]byte{[]byte(value), plain[:], r.Findings[0].Digest} {
		for _, form := range []string{string(secret), hex.EncodeToString(secret), base64.RawStdEncoding.EncodeToString(secret)} {
			if strings.Contains(kept+told, form) {
				t.Errorf("the cluster has kept %q", form)
			}
		}
	}
	if !strings.Contains(kept, place) || strings.Contains(told, place) || strings.Count(told, s.findings()[0].Id) < 2 {
		t.Error("records must have the place, and audit records and events only the ID")
	}
}

func TestInvalidReportsChangeNothing(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.source("repo", "web")
	before := s.node.Index()
	for name, change := range map[string]func(r *conclavev1.FindingReport){
		"kind":            func(r *conclavev1.FindingReport) { r.Kind = "disk" },
		"complete staged": func(r *conclavev1.FindingReport) { r.Kind = "staged" },
		"class":           func(r *conclavev1.FindingReport) { r.Findings[0].Class = "" },
		"digest":          func(r *conclavev1.FindingReport) { r.Findings[0].Digest = []byte("short") },
		"no place":        func(r *conclavev1.FindingReport) { r.Findings[0].Place = nil },
		"escape":          func(r *conclavev1.FindingReport) { r.Findings[0].Place.Path = "a\x1b[2J" },
		"too many":        func(r *conclavev1.FindingReport) { r.Findings = slices.Repeat(r.Findings, 5001) },
	} {
		r := files(found("a", "value"))
		change(r)
		if _, err := s.do(s.request(engine.Write, "sys/findings/report/repo", r)); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.do(s.request(engine.Write, "sys/findings/report/typo", files())); !fault.Is(err, fault.NotFound) || s.node.Index() != before {
		t.Errorf("a report to an unknown source: %v", err)
	}
}

func TestQuotaOfReportedFindings(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.source("one", "web")
	s.source("two", "web")
	large := files(slices.Repeat([]*conclavev1.ReportedFinding{{Class: "token", Place: &conclavev1.FindingPlace{Path: "a"}}}, 5000)...)
	for range 20 {
		s.report("one", large)
	}
	other := s.newApprover("other")
	for who, r := range map[string]*stage{"two": s, "one": other.stage} {
		if _, err := r.do(r.request(engine.Write, "sys/findings/report/"+who, files())); !fault.Is(err, fault.Exhausted) {
			t.Errorf("a report to %s: %v", who, err)
		}
	}
	other.report("two", files())
	s.later(24 * time.Hour)
	s.report("one", files())
}
