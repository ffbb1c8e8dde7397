package govern_test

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
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// hasFindings lets the jobs work for some virtual time, and compares "PATH:STATE" of all findings.
func hasFindings(s *scenario.Stage, want string) {
	s.Helper()
	<-time.After(20 * time.Second)
	var got []string
	for _, f := range s.Findings() {
		got = append(got, f.Place.GetPath()+":"+f.State)
	}
	if slices.Sort(got); strings.Join(got, " ") != want {
		s.Fatalf("the findings are %q, want %q", got, want)
	}
}

func findingAt(s *scenario.Stage, path string) *conclavev1.Finding {
	s.Helper()
	all := s.Findings()
	return all[slices.IndexFunc(all, func(f *conclavev1.Finding) bool { return f.Place.GetPath() == path })]
}

// withFindings runs a test in virtual time, with the source "repo" and the job.
func withFindings(t *testing.T, test func(t *testing.T, s *scenario.Stage), engines ...engine.Engine) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t, engines...).Unseal()
		s.AddSource("repo", "web")
		defer s.RunJobs("findings")()
		test(t, s)
	})
}

func TestFindingsFollowTheStore(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.AddWebhook("ops", "https://hooks.example/", "finding.*") // no job delivers
		s.Op(engine.Write, "sys/mounts/plain", `{"type": "kv-v1"}`)
		s.Op(engine.Write, "plain/db", fmt.Sprintf(`{"url": "postgres://app:%s@db/x"}`, "in%2Furl"))
		s.Store("a", "old")
		s.Store("a", "current")
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}})
		leaked := scenario.Found("token", token.Token)
		leaked.Class = "token"
		s.Report("repo", scenario.FilesReport(scenario.Found("current", "current"), scenario.Found("old", "old"), scenario.Found("url", "in/url"), scenario.Found("other", "other"), leaked))
		hasFindings(s, "current:live old:outdated other:unmanaged token:live url:live")
		if m := findingAt(s, "url").Matches; len(m) != 1 || m[0].Path != "plain/db" || m[0].Field != "url" {
			t.Errorf("the matches are %v", m)
		}

		s.Store("a", "next")
		s.Store("b", "other")
		s.Op(engine.Write, "plain/db", `{"url": "replaced"}`)
		s.Op(engine.Write, "auth/token/revoke-accessor", `{"accessor": "`+token.Accessor+`"}`)
		hasFindings(s, "current:outdated old:outdated other:live token:outdated url:outdated")

		// A leak stays open until the value is replaced.
		s.Store("a", "old")
		s.Report("repo", scenario.FilesReport())
		hasFindings(s, "current:gone old:live other:live token:gone url:gone")
		s.Report("repo", scenario.FilesReport(scenario.Found("other", "other")))
		s.Op(engine.Delete, "secret/metadata/b", "")
		s.Advance(31 * 24 * time.Hour)
		hasFindings(s, "current:gone old:live other:unmanaged url:gone") // an overwritten value is an open leak

		var events []string
		for _, e := range s.PendingEvents() {
			if e.Data["finding"] == findingAt(s, "other").Id {
				events = append(events, e.Type+" "+e.Data["state"])
			}
		}
		if got := strings.Join(events, ", "); got != "finding.created unmanaged, finding.changed live, finding.changed live, finding.changed live, finding.changed unmanaged" {
			t.Errorf("the events are %s", got)
		}
		entries := s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Kind: "finding"}).(*conclavev1.Inventory).Credentials
		if len(entries) != 1 || entries[0].Owner != "web" || entries[0].Path != "sys/findings/id/"+findingAt(s, "other").Id {
			t.Errorf("the inventory has %v", entries)
		}
		s.Op(engine.Delete, "sys/findings/sources/repo", "")
		s.AddSource("repo", "other")
		hasFindings(s, "")
		if err := s.HasBelow("core/findings/id/", 0); err != nil {
			t.Error(err)
		}
	})
}

func TestReportClosesOnlyItsScope(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.AddSource("elsewhere", "web")
		s.Report("repo", scenario.FilesReport(scenario.Found("app/a", "1"), scenario.Found("app2/b", "2"), scenario.Found("lib.jar!c", "3")))
		for _, change := range []func(r *conclavev1.FindingReport){
			func(r *conclavev1.FindingReport) { r.Complete = false },
			func(r *conclavev1.FindingReport) { r.Kind = "git" },
			func(r *conclavev1.FindingReport) { r.Target = "another-host" },
			func(r *conclavev1.FindingReport) { r.Settings = "fewer-rules" },
			func(r *conclavev1.FindingReport) { r.Paths = []string{"ap", "app/a/b"} },
			func(r *conclavev1.FindingReport) { r.Excluded = []string{"app", "app2", "lib.jar"} },
		} {
			r := scenario.FilesReport()
			change(r)
			s.Report("repo", r)
		}
		s.Report("elsewhere", scenario.FilesReport())
		hasFindings(s, "app/a:unmanaged app2/b:unmanaged lib.jar!c:unmanaged")
		id := findingAt(s, "app/a").Id

		s.Report("repo", &conclavev1.FindingReport{Kind: "files", Complete: true, Paths: []string{"app", "lib.jar"}})
		hasFindings(s, "app/a:gone app2/b:unmanaged lib.jar!c:gone")

		moved := scenario.Found("app/a", "1")
		moved.Place.Line = 9
		s.Report("repo", &conclavev1.FindingReport{Kind: "files", ScanId: "parts", Findings: []*conclavev1.ReportedFinding{moved, moved}})
		s.Report("repo", &conclavev1.FindingReport{Kind: "files", ScanId: "parts", Complete: true})
		hasFindings(s, "app/a:unmanaged app2/b:gone lib.jar!c:gone")
		if f := findingAt(s, "app/a"); f.Id != id || f.Place.Line != 9 {
			t.Errorf("the finding that returned is %v", f)
		}
	})
}

func TestFindingStaysLiveUntilEveryCopyIsReplaced(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		for i := range 80 {
			s.Store(fmt.Sprintf("copy/%02d", i), "shared")
		}
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "shared")))
		hasFindings(s, "a:live")
		if !findingAt(s, "a").MoreMatches {
			t.Error("the list of matches is cut off silently")
		}
		for i := range 79 {
			s.Store(fmt.Sprintf("copy/%02d", i), "new")
		}
		hasFindings(s, "a:live")
		if f := findingAt(s, "a"); f.MoreMatches || f.Matches[0].Path != "secret/copy/79" {
			t.Errorf("the finding is %v", f)
		}
		s.Store("copy/79", "new")
		hasFindings(s, "a:outdated")
	})
}

func TestFindingIsLiveDuringTheGracePeriod(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.Store("a", "first")
		s.Op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/*", "max_age": "900d", "rotator": "generate", "grace": "1h"}`)
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "first")))
		hasFindings(s, "a:live")
		defer s.RunJobs("rotation-steps")()
		s.Op(engine.Write, "sys/rotation/rotate/secret/a", "")
		hasFindings(s, "a:live")
		s.Op(engine.Write, "sys/rotation/rotate/secret/a", `{"compromised": true}`)
		hasFindings(s, "a:outdated")
	})
}

func TestOnlyUnguessableValuesRotateAutomatically(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		long, unasked, host := "0123456789"+rand.Text(), "0123456789"+rand.Text(), "db.production.internal.example.com"
		s.Store("long", long)
		s.Store("unasked", unasked)
		s.Store("short", "summer24")
		s.Must(engine.Write, "secret/data/host", &conclavev1.CallRequest{Input: []byte(`{"data": {"host": "` + host + `"}}`)})
		s.Op(engine.Write, "sys/rotation/policies/p", `{"path": "secret/*", "max_age": "900d", "rotator": "generate"}`)
		s.Must(engine.Write, "sys/findings/sources/auto", &conclavev1.FindingSource{Owner: "web", AutoRotate: true})
		defer s.RunJobs("rotation-steps")()
		s.Report("auto", scenario.FilesReport(scenario.Found("long", long), scenario.Found("short", "summer24"), scenario.Found("host", host)))
		s.Report("repo", scenario.FilesReport(scenario.Found("unasked", unasked)))
		hasFindings(s, "host:live long:outdated short:live unasked:live")
		if marked := s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Compromised: true}).(*conclavev1.Inventory).Credentials; len(marked) != 0 {
			t.Errorf("a guess has marked %v", marked)
		}
	})
}

func TestAcceptingAFindingNeedsASecondPerson(t *testing.T) {
	withFindings(t, func(t *testing.T, s *scenario.Stage) {
		s.Report("repo", scenario.FilesReport(scenario.Found("a", "value")))
		hasFindings(s, "a:unmanaged")
		id, until := findingAt(s, "a").Id, s.Node.Now().Add(time.Hour).Format(time.RFC3339)
		alice, bob := s.NewApprover("alice"), s.NewApprover("bob")
		alice.Op(engine.Write, "sys/findings/accept/"+id, `{"reason": "a fixture", "expires": "`+until+`"}`)
		_, own := alice.As("", engine.Write, "sys/findings/approve/"+id, "")
		_, changed := bob.As("", engine.Write, "sys/findings/approve/"+id, `{"reason": "another"}`)
		if !fault.Is(own, fault.Denied) || !fault.Is(changed, fault.Precondition) {
			t.Errorf("the requester's approval: %v; one for another reason: %v", own, changed)
		}
		hasFindings(s, "a:unmanaged")
		bob.Op(engine.Write, "sys/findings/approve/"+id, "")
		hasFindings(s, "a:accepted")
		s.Store("a", "value")
		hasFindings(s, "a:live")
		bob.Op(engine.Write, "sys/findings/approve/"+id, "")
		hasFindings(s, "a:accepted")
		s.Advance(time.Hour)
		hasFindings(s, "a:live")
	})
}

func TestFindingsSurviveARekeyUnderANewKey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.AddSource("repo", "web")
	s.Report("repo", scenario.FilesReport(scenario.Found("a", "value")))
	s.SettleFindings()
	path := "core/findings/id/" + findingAt(s, "a").Id
	stored := func() []byte {
		root, _ := s.Services.Host.View()
		r, err := state.Read(root.Begin(false), path, new(peerv1.FindingRecord))
		if err != nil {
			t.Fatal(err)
		}
		return r.Fingerprint
	}
	before := stored()
	s.Report("repo", scenario.FilesReport(scenario.Found("a", "value"))) // queued under the old key
	s.Rekey(s.Init.Shares)
	s.Store("a", "value")
	defer s.RunJobs("findings")()
	testwait.Eventually(t, func() error {
		if all := s.Findings(); len(all) != 1 || all[0].State != "live" || all[0].Removed != nil || bytes.Equal(stored(), before) {
			return fmt.Errorf("the findings are %v", all)
		}
		return s.HasBelow("core/findings/reports/", 0)
	})
}

// A snapshot is the encrypted records, so this also holds for someone who can decrypt one.
func TestClusterKeepsNoValueOrDigestOfAFinding(t *testing.T) {
	t.Parallel()
	s, value, place := scenario.New(t).Unseal(), rand.Text(), rand.Text()
	s.AddWebhook("ops", "https://hooks.example/", "*")
	s.AddSource("repo", "web")
	r := scenario.FilesReport(scenario.Found(place, value))
	r.Target, r.Paths = place, []string{place}
	s.Report("repo", r)
	records := func() (all string) {
		root, _ := s.Services.Host.View()
		for path := range root.Scan("", "") {
			record, _, _ := root.Get(path)
			all += fmt.Sprint(path, record.Index) + string(record.Value)
		}
		return all
	}
	kept := records()
	s.SettleFindings()
	s.Must(engine.Read, "sys/findings/id/"+s.Findings()[0].Id, new(conclavev1.Nothing))
	kept += records()
	told := s.AuditText() + s.Logged.String() + fmt.Sprint(s.PendingEvents())
	plain := sha256.Sum256([]byte(value))
	for _, secret := range [][]byte{[]byte(value), plain[:], r.Findings[0].Digest} {
		for _, form := range []string{string(secret), hex.EncodeToString(secret), base64.RawStdEncoding.EncodeToString(secret)} {
			if strings.Contains(kept+told, form) {
				t.Errorf("the cluster has kept %q", form)
			}
		}
	}
	if !strings.Contains(kept, place) || strings.Contains(told, place) || strings.Count(told, s.Findings()[0].Id) < 2 {
		t.Error("records must have the place, and audit records and events only the ID")
	}
}

func TestInvalidReportsChangeNothing(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.AddSource("repo", "web")
	before := s.Node.Index()
	for name, change := range map[string]func(r *conclavev1.FindingReport){
		"kind":            func(r *conclavev1.FindingReport) { r.Kind = "disk" },
		"complete staged": func(r *conclavev1.FindingReport) { r.Kind = "staged" },
		"class":           func(r *conclavev1.FindingReport) { r.Findings[0].Class = "" },
		"digest":          func(r *conclavev1.FindingReport) { r.Findings[0].Digest = []byte("short") },
		"no place":        func(r *conclavev1.FindingReport) { r.Findings[0].Place = nil },
		"escape":          func(r *conclavev1.FindingReport) { r.Findings[0].Place.Path = "a\x1b[2J" },
		"too many":        func(r *conclavev1.FindingReport) { r.Findings = slices.Repeat(r.Findings, 5001) },
	} {
		r := scenario.FilesReport(scenario.Found("a", "value"))
		change(r)
		if _, err := s.Do(s.Request(engine.Write, "sys/findings/report/repo", r)); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := s.Do(s.Request(engine.Write, "sys/findings/report/typo", scenario.FilesReport())); !fault.Is(err, fault.NotFound) || s.Node.Index() != before {
		t.Errorf("a report to an unknown source: %v", err)
	}
}

func TestQuotaOfReportedFindings(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.AddSource("one", "web")
	s.AddSource("two", "web")
	large := scenario.FilesReport(slices.Repeat([]*conclavev1.ReportedFinding{{Class: "token", Place: &conclavev1.FindingPlace{Path: "a"}}}, 5000)...)
	for range 20 {
		s.Report("one", large)
	}
	other := s.NewApprover("other")
	for who, r := range map[string]*scenario.Stage{"two": s, "one": other.Stage} {
		if _, err := r.Do(r.Request(engine.Write, "sys/findings/report/"+who, scenario.FilesReport())); !fault.Is(err, fault.Exhausted) {
			t.Errorf("a report to %s: %v", who, err)
		}
	}
	other.Report("two", scenario.FilesReport())
	s.Advance(24 * time.Hour)
	s.Report("one", scenario.FilesReport())
}
