package scenarios_test

import (
	"bytes"
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/evidencepack"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/evidence/collect"
	"github.com/conclave-secrets/conclave/govern/evidence/packs"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const day = 24 * time.Hour

// stage is a single node whose clock the test sets.
type stage struct{ *coretest.Stage }

func newStage(t testing.TB) stage { return stage{coretest.New(t, coretest.Options{}).Unseal()} }

func (s stage) write(at, input string, args ...any) map[string]any {
	s.Helper()
	return s.JSON(engine.Write, at, fmt.Sprintf(input, args...))
}

func (s stage) fails(kind fault.Kind, verb engine.Verb, at, input string, args ...any) {
	s.Helper()
	input = fmt.Sprintf(input, args...)
	if _, err := s.Do(s.Request(verb, at, &conclavev1.CallRequest{Input: []byte(input)})); !fault.Is(err, kind) {
		s.Errorf("%s %s %s: %v, want %v", verb, at, input, err, kind)
	}
}

func (s stage) create(name string, period time.Duration, signers ...string) *pack {
	s.Helper()
	request := &conclavev1.CreateEvidenceRequest{Framework: name, Since: timestamppb.New(s.Node.Clock.Add(-period)), Signers: signers}
	return s.download(s.Must(engine.Write, "sys/evidence/packs", request).(*conclavev1.EvidencePack))
}

func (s stage) keys() string { return s.JSON(engine.Read, "sys/audit-key", "")["keys"].(string) }

func (s stage) download(p *conclavev1.EvidencePack) *pack {
	var archive []byte
	for number := range p.Parts {
		part := s.Must(engine.Read, fmt.Sprintf("sys/evidence/packs/%s/parts/%d", p.Id, number), new(conclavev1.Nothing))
		archive = append(archive, part.(*conclavev1.EvidencePart).Data...)
	}
	return open(p, archive, s.keys())
}

func (s stage) list() []*conclavev1.EvidencePack {
	return s.Must(engine.Read, "sys/evidence/packs", new(conclavev1.NamesRequest)).(*conclavev1.EvidencePacks).Packs
}

// pass advances the cluster's clock, and gives a new leader's job two rounds of virtual time.
func (s stage) pass(d time.Duration) {
	s.Node.Clock = s.Node.Clock.Add(d)
	defer s.RunJobs("evidence")()
	<-time.After(150 * time.Second)
}

func (s stage) person(name string) stage { return stage{s.Person(name)} }

func daysOf(p *pack, item string) string {
	var all []string
	for _, d := range p.item(item).Days {
		all = append(all, d.Result)
	}
	return strings.Join(all, ", ")
}

func TestDailyResults(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		s.write("sys/evidence/frameworks/own", "%s", frameworkWith(`{}`))
		s.pass(2 * time.Hour)
		s.write("sys/rotate/config", `{"enabled": false}`)
		s.pass(day)
		s.write("sys/rotate/config", `{"enabled": true}`)
		s.pass(2 * time.Hour) // the fix does not improve that day
		s.pass(2 * day)       // the cluster was down for a day
		for _, name := range []string{"pci", "soc2", "iso27001", "gdpr", "own"} {
			p := s.create(name, 4*day)
			if got, want := daysOf(p, "key-management"), "no evidence, met, not met, no evidence, met"; got != want {
				t.Errorf("%s: %s, want %s", name, got, want)
			}
			must(must(audit.ParseClusterCheckpoint([]byte(p.file("checkpoints/2030-01-02.txt")))).Verify(must(audit.ParseKeys([]byte(s.keys())))))
		}
		if days := s.JSON(engine.Read, "sys/evidence/days", `{"framework": "pci"}`)["days"].([]any); len(days) != 3 {
			t.Errorf("%d days have a record, want 3", len(days))
		}
		s.write("sys/evidence/frameworks/own", "%s", frameworkWith(`{"min_password_length": 30}`))
		if got, want := daysOf(s.create("own", 3*day), "key-management"), "no evidence, not met, no evidence, no evidence"; got != want {
			t.Errorf("under new thresholds: %s, want %s", got, want)
		}
	})
}

func TestScheduledPacksLeaveNoGap(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		alice := s.person("alice")
		alice.write("sys/evidence/schedules/gdpr", `{"interval": "2d"}`)
		for _, pause := range []time.Duration{2 * time.Hour, day, 3 * day} {
			s.pass(pause)
		}
		s.JSON(engine.Delete, "sys/evidence/schedules/gdpr", "")
		s.pass(3 * day)
		all := s.list()
		if len(all) != 2 || !proto.Equal(all[0].Since, all[1].Created) {
			t.Fatalf("want two packs with adjacent periods, got %v", all)
		}
		if p := s.download(all[0]); p.item("key-management").Result != evidencepack.Met {
			t.Errorf("the schedule lacks permissions: %s", p)
		}
		alice.fails(fault.Denied, engine.Write, "sys/evidence/packs/"+all[0].Id+"/sign-off", `{"sha256": %q}`, all[0].Sha256)
	})
}

func TestInactiveEntities(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := newStage(t)
		active, idle := s.person("active"), s.person("idle")
		s.write("identity/entity/name/left", `{"disabled": true}`)
		s.write("sys/evidence/frameworks/own", "%s", frameworkWith(`{"max_inactive": "90s"}`))
		idle.keys()
		s.Node.Clock = <-time.After(time.Minute)
		active.keys()
		s.person("new")
		s.Node.Clock = <-time.After(time.Minute)
		got := slices.DeleteFunc(s.create("own", day).violations(), func(v string) bool { return !strings.Contains(v, "entity:") })
		if !slices.Equal(got, []string{"authentication: entity:idle"}) {
			t.Errorf("got %q", got)
		}
	})
}

func TestSignOffNeedsASecondPerson(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	alice, bob, carol := s.person("alice"), s.person("bob"), s.person("carol")
	p := alice.create("gdpr", day, "entity:alice", "entity:bob")
	at := "sys/evidence/packs/" + p.Id + "/sign-off"
	for _, other := range []stage{alice, s, carol, alice.person("bob")} { // the author, no person, no signer, and the author's puppet
		other.fails(fault.Denied, engine.Write, at, `{"sha256": %q}`, p.Sha256)
	}
	bob.fails(fault.Precondition, engine.Write, at, `{"sha256": %q}`, evidencepack.Digest(nil))
	signed := bob.Must(engine.Write, at, &conclavev1.SignOffEvidenceRequest{Sha256: p.Sha256, Comment: "seen"}).(*conclavev1.EvidencePack)
	bob.fails(fault.AlreadyExists, engine.Write, at, `{"sha256": %q}`, p.Sha256)
	keys := must(evidencepack.ReadKeys([]byte(s.keys())))
	v := must(keys.VerifyArchive(p.archive))
	if err := v.AddSignOff(keys, []byte(signed.SignOff.Statement)); err != nil || v.SignOff.By != "bob" || v.SignOff.Comment != "seen" {
		t.Errorf("the statement is %+v, %v", v.SignOff, err)
	}
	newest := func() *conclavev1.EvidencePack { return must(packs.Newest(must(state.Unsealed(s.Node.FSM.State())))) }
	if newest().SignOff.GetBy() != "bob" {
		t.Error("the newest pack is not signed off")
	}
	if next := alice.create("gdpr", day); newest().Id != next.Id {
		t.Error("a pack of the same second is not the newest")
	}
}

func TestChangesAreListedAfterTheyWereUndone(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	configure := func(capabilities, age string, length int) {
		s.write("sys/policies/acl/app", `{"policy": %q}`, `path "secret/data/app" { capabilities = [`+capabilities+`] }`)
		s.write("sys/rotation/policies/app", `{"max_age": %q}`, age)
		s.write("sys/policies/password/app", "%s", passwordPolicy(length))
	}
	configure(`"read"`, "30d", 20)
	s.write("sys/findings/sources/shop", `{"owner": "shop"}`)
	s.write("sys/audit-sinks/siem", `{"type": "discard"}`)
	s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
	configure(`"read", "update"`, "300d", 16)
	configure(`"read"`, "30d", 20)
	s.JSON(engine.Delete, "sys/findings/sources/shop", "")
	s.write("sys/audit-sinks/siem", `{"type": "discard", "exclude": ["path=secret/*"]}`)
	s.JSON(engine.Delete, "sys/audit-sinks/siem", "")
	var got []string
	p := s.create("gdpr", time.Hour)
	for _, table := range p.item("changes").Tables {
		if table.Name == "controls" { // it has every request, and the others say what was loosened
			continue
		}
		for _, row := range table.Rows {
			if got = append(got, row[2]+": "+row[4]); row[3] != p.Author {
				t.Errorf("%q does not name %s", row, p.Author)
			}
		}
	}
	want := []string{
		"sys/policies/acl/app: version 2 grants update on secret/data/app", "sys/rotation/policies/app: max_age raised from 30d to 300d",
		"sys/policies/password/app: length lowered from 20 to 16", "shop: deleted with its findings", "siem: changed exclude", "siem: removed",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q\nwant %q", got, want)
	}
}

func TestAlteredAuditLogIsNotMet(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.write("sys/namespaces/original", `{}`)
	const damaged = "audit: node n1"
	if p := s.create("gdpr", day); slices.Contains(p.violations(), damaged) {
		t.Fatal(p)
	}
	file := must(filepath.Glob(filepath.Join(s.AuditDir, "*.jsonl")))[0]
	f := must(os.OpenFile(file, os.O_WRONLY, 0))
	defer f.Close()
	must(f.WriteAt([]byte("replaced"), int64(bytes.Index(must(os.ReadFile(file)), []byte("original")))))
	if p := s.create("gdpr", day); !slices.Contains(p.violations(), damaged) {
		t.Error(p)
	}
}

func TestClosedNamespaceIsNoEvidence(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.write("sys/namespaces/team", `{}`)
	if p := s.create("soc2", day); len(p.with(evidencepack.Met)) == 0 {
		t.Fatal(p)
	}
	s.write("sys/namespaces-lock/team", `{}`)
	if met := s.create("soc2", day).with(evidencepack.Met); len(met) > 0 {
		t.Errorf("%q are met without a namespace", met)
	}
}

func TestOldestFileIsDropped(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.write("sys/evidence/frameworks/small", `{"title": "Small", "controls": [{"id": "1", "items": ["backups"]}]}`)
	for range 33 {
		s.create("small", day)
	}
	all := s.list()
	s.download(all[31])
	s.fails(fault.NotFound, engine.Read, "sys/evidence/packs/"+all[32].Id+"/parts/0", "")
	if n := must(state.Unsealed(s.Node.FSM.State())).Count("core/evidence/parts/"); n != 32 {
		t.Errorf("%d parts are stored", n)
	}
}

func TestInvalidInputChangesNothing(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	before := s.Node.Index()
	for _, c := range [][2]string{
		{"packs", `{"framework": "pci"}`},
		{"packs", `{"framework": "pci", "since": "1999-01-01T00:00:00Z"}`},
		{"packs", `{"framework": "pci", "since": "2999-01-01T00:00:00Z"}`},
		{"frameworks/pci", frameworkWith(`{}`)},
		{"frameworks/own", frameworkWith(`{"max_secret_agee": "1d"}`)},
		{"frameworks/own", `{"title": "Own", "controls": [{"id": "1", "items": ["rotations"]}]}`},
		{"frameworks/own", `{"title": "Own"}`},
		{"schedules/pci", `{"interval": "1m"}`},
		{"rehearsals", `{"snapshot": "a", "cluster_id": "another"}`},
	} {
		s.fails(fault.Invalid, engine.Write, "sys/evidence/"+c[0], "%s", c[1])
	}
	s.fails(fault.NotFound, engine.Write, "sys/evidence/packs", `{"framework": "hipaa", "since": %q}`, inDays(-1))
	if s.Node.Index() != before {
		t.Error("a rejected request has changed the state")
	}
}

func TestManualHasTheControls(t *testing.T) {
	t.Parallel()
	s, page := newStage(t), string(must(os.ReadFile("../../../docs/govern/evidence.md")))
	for _, item := range collect.Items() {
		row := "| `" + item + "` |"
		for _, name := range []string{"pci", "soc2", "iso27001", "gdpr"} {
			var ids []string
			for _, c := range s.Must(engine.Read, "sys/evidence/frameworks/"+name, new(conclavev1.Nothing)).(*conclavev1.EvidenceFramework).Controls {
				if slices.Contains(c.Items, item) {
					ids = append(ids, c.Id)
				}
			}
			row += " " + cmp.Or(strings.Join(ids, ", "), "-") + " |"
		}
		if !strings.Contains(page, row) {
			t.Errorf("the manual lacks the row %s", row)
		}
	}
}

func TestDecisionsOfSignedOffReviewsAreListed(t *testing.T) {
	const file = "items/access/decisions.csv"
	s := newStage(t)
	s.Secret("db", "web", "prod")
	s.write("sys/policies/acl/reader", `{"policy": %q}`, `path "secret/data/db" { capabilities = ["read"] }`)
	s.write("identity/entity", `{"name": "leaver", "policies": ["reader"]}`)
	alice, bob, carol := s.person("alice"), s.person("bob"), s.person("carol")
	at := fmt.Sprint("sys/access/reviews/", carol.write("sys/access/reviews", `{"owner": "web", "reviewers": ["alice", "bob"]}`)["id"])
	read := func() *conclavev1.AccessReview {
		return s.Must(engine.Read, at, new(conclavev1.CallRequest)).(*conclavev1.AccessReview)
	}
	for _, g := range read().Grants {
		switch {
		case strings.HasSuffix(g.Identity, ":leaver"):
			bob.write(at+"/decide", `{"remove": [%q]}`, g.Id)
		case strings.HasSuffix(g.Identity, ":bob"):
			alice.write(at+"/decide", `{"keep": [%q]}`, g.Id)
		default:
			bob.write(at+"/decide", `{"keep": [%q]}`, g.Id)
		}
	}
	if got := s.create("soc2", day).file(file); strings.Contains(got, "leaver") {
		t.Errorf("before the sign-off: %s", got)
	}
	bob.write(at+"/sign-off", `{"version": %d}`, read().Version)
	s.expectIn(s.create("soc2", day), file, "entity:leaver,", ",reader,remove,bob", ",keep,alice")
}
