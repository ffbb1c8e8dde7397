package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const shopApp, shopKey = "sys/apps/web/shop/prod", "web/shop/prod/key"

type shop struct {
	*scenario.Incident
	version uint32
}

func newShop(t *testing.T) *shop {
	s := &shop{Incident: scenario.NewIncident(t, userpass.Engine())}
	s.Op(engine.Write, shopApp, `{"identity": "cert"}`)
	s.Op(engine.Write, shopApp+"/identities/adopted", `{"identity": "cert"}`)
	s.put()
	s.note(`"adopted_field": "password"`)
	return s
}

func (s *shop) put() {
	s.version++
	s.Must(engine.Write, "secret/data/"+shopKey, scenario.Classed(fmt.Sprint("value-", s.version), conclavev1.Class_CLASS_PASSWORD))
}

func (s *shop) note(fields string) {
	s.Op(engine.Patch, "secret/metadata/"+shopKey, `{"custom_metadata": {`+fields+`}}`)
}

func (s *shop) enroll(identity string) *scenario.Stage {
	server, err := tryEnroll(s.Stage, s.Op(engine.Write, shopApp+"/identities/"+identity+"/credential", "").Text("credential"))
	if err != nil {
		s.Fatal(err)
	}
	return server
}

func (s *shop) adopt(host, replaces string) *scenario.Stage {
	return s.adoptWith(host, replaces, `{"quotings": ["ini-word"], "rehearsal": {}}`)
}

func (s *shop) adoptWith(host, replaces, files string) *scenario.Stage {
	server := s.enroll("adopted")
	server.Must(engine.Write, shopApp+"/servers", &conclavev1.ReportServerRequest{
		Host: host, Replaces: replaces, Secrets: []*conclavev1.ServerSecret{{Path: "secret/data/" + shopKey, Files: files}},
	})
	server.ConfirmAs(host, shopKey, s.version)
	return server
}

func (s *shop) wantTurn(server *scenario.Stage, want string) {
	s.Helper()
	r := server.Must(engine.Write, shopApp+"/turn", new(conclavev1.TurnRequest)).(*conclavev1.Turn)
	if got := map[[2]bool]string{{}: r.Reason, {true, false}: "granted", {true, true}: "urgent"}[[2]bool{r.Granted, r.Urgent}]; !strings.Contains(got, want) {
		s.Fatalf("turn: %v, want %s", r, want)
	}
}

func endTurn(server *scenario.Stage, result string) {
	server.Must(engine.Write, shopApp+"/turn", &conclavev1.TurnRequest{Result: result})
}

func checkIn(holder *scenario.Stage, host, path string, version uint32) *conclavev1.CheckInResponse {
	in := &conclavev1.CheckInRequest{Host: host, Complete: true, Secrets: []*conclavev1.CachedVersion{{Path: "secret/data/" + path, Version: version}}}
	return holder.Must(engine.Write, shopApp+"/caches/one", in).(*conclavev1.CheckInResponse)
}

func TestABadValueReachesOneServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testABadValueReachesOneServer)
}

func testABadValueReachesOneServer(t *testing.T) {
	s := newShop(t)
	defer s.RunJobs("rollouts")()
	settle := func() {
		<-time.After(5 * time.Second)
		synctest.Wait()
	}
	settle()
	a, b := s.adopt("web1", ""), s.adopt("web2", "")
	s.wantTurn(a, "granted")
	endTurn(a, "failed") // a local edit
	s.put()
	s.wantTurn(b, "granted")
	endTurn(b, "already-failing")
	s.wantTurn(a, "granted")
	s.Advance(100 * time.Second)
	s.wantTurn(renewedAfter(a, 0), "granted")
	s.Advance(100 * time.Second)
	s.wantTurn(b, "web1 is restarting")
	s.Advance(30 * time.Second)
	settle()
	s.wantTurn(b, "until the rest of its group is healthy")
	s.wantTurn(a, "granted")
	endTurn(a, "ok")
	s.wantTurn(b, "granted")
	endTurn(b, "failed")
	s.wantTurn(a, "failed on web2")
	s.wantTurn(b, "granted") // and it crashes
	s.Advance(time.Hour)
	settle()
	s.wantTurn(a, "failed on web2")
	s.put()
	s.wantTurn(b, "granted")
	s.note(`"replaced_version": "2"`)
	s.wantTurn(a, "web2 is restarting")
	s.note(`"account": "{}"`)
	s.wantTurn(a, "urgent")
	s.note(`"account": null, "retired_version": "1"`)
	s.wantTurn(a, "urgent")
	for _, other := range []*scenario.Stage{s.Stage, s.enroll("default"), enrolled(s.Stage, "adopted")} {
		if _, err := other.Do(other.Request(engine.Write, shopApp+"/turn", new(conclavev1.TurnRequest))); !fault.Is(err, fault.Denied) {
			t.Errorf("another identity takes a turn: %v", err)
		}
	}
}

// An adoption restarts the programs before the cluster has heard of the agent.
func TestATurnBeforeTheFirstConfirmationHidesNoFailure(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	a, b := s.enroll("adopted"), s.adopt("web2", "")
	a.Must(engine.Write, shopApp+"/servers", &conclavev1.ReportServerRequest{Host: "web1", Secrets: []*conclavev1.ServerSecret{{Path: "secret/data/" + shopKey, Files: "{}"}}})
	s.wantTurn(a, "granted")
	endTurn(a, "ok")
	a.ConfirmAs("AGENT", shopKey, s.version)
	s.put()
	s.wantTurn(a, "granted")
	endTurn(a, "failed")
	s.wantTurn(b, "failed on web1")
}

func TestTheMetadataSumsUpTheRecords(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	first := ca.Serial(s.adopt("web1", "").Operator)
	second := ca.Serial(s.adopt("web2", first).Operator) // a valid certificate keeps its record
	if _, err := s.As(s.NamedToken("other", "ci").Token, engine.Read, shopApp+"/servers", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("another team lists the servers: %v", err)
	}
	for _, serial := range []string{first, second, ""} {
		text := fmt.Sprint(s.Op(engine.Read, "secret/metadata/"+shopKey, ""))
		if isListed := strings.Contains(text, "web2") && strings.Contains(text, "ini-word"); isListed != (serial != "") {
			t.Fatalf("before the deletion of %q: %s", serial, text)
		} else if isListed {
			s.Op(engine.Delete, shopApp+"/servers/"+serial, "")
		}
	}
}

func TestAReportReplacesTheServersEntry(t *testing.T) {
	t.Parallel()
	const shared = "web/blog/prod/key"
	s := newShop(t)
	s.Store(shared, "value")
	server := s.enroll("adopted")
	entry := "server_" + ca.Serial(server.Operator)
	metadata := func(path string) any { return s.Op(engine.Read, "secret/metadata/"+path, "") }
	report := func(paths ...string) {
		in := &conclavev1.ReportServerRequest{Host: "web1"}
		for _, path := range paths {
			in.Secrets = append(in.Secrets, &conclavev1.ServerSecret{Path: "secret/data/" + path, Files: `{"quotings": ["ini-word"]}`})
		}
		server.Must(engine.Write, shopApp+"/servers", in)
	}
	expect := service{s.Stage}.expect
	for range 2 { // a client of 0.7.0 writes the entry again, and then reports the same record
		for _, path := range []string{shopKey, shared} {
			s.Op(engine.Patch, "secret/metadata/"+path, fmt.Sprintf(`{"custom_metadata": {"adopted_field": "password", %q: "{}", "server_1": "{}"}}`, entry))
		}
		report(shopKey, shared)
		expect(metadata(shopKey), "!"+entry, "server_1:{}", "ini-word")
		expect(metadata(shared), entry+":{}", "server_recorded:*")
	}
	report(shopKey)
	expect(metadata(shared), "fields:map[adopted_field:password server_1:{}]")
}

func TestRemovalRevokesOnlyTheAppsOwnCertificate(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Op(engine.Write, shopApp+"2", `{"identity": "cert"}`)
	neighbor, err := tryEnroll(s.Stage, s.Op(engine.Write, shopApp+"2/credential", "").Text("credential"))
	if err != nil {
		t.Fatal(err)
	}
	kept := s.adopt("web1", "")
	for _, lost := range []*scenario.Stage{s.adopt("web2", ""), s.enroll("adopted"), s.enroll("default")} {
		path, renewed := shopApp+"/servers/"+ca.Serial(lost.Operator), renewedAfter(lost, 0)
		kept.Rejects(engine.Delete, path, "", "no policy allows")
		s.Op(engine.Delete, path, "")
		if _, err := renewed.Do(renewed.Request(engine.Read, "secret/data/"+shopKey, new(conclavev1.GetRequest))); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("a removed server reads: %v", err)
		}
	}
	for _, other := range []*scenario.Stage{s.Stage, neighbor, enrolled(s.Stage, "adopted")} {
		s.Rejects(engine.Delete, shopApp+"/servers/"+ca.Serial(other.Operator), "", "no such server")
	}
	s.wantTurn(kept, "granted")
}

func TestTheAppDecidesWhoCaches(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	server, developer, outsider := s.enroll("default"), s.By(s.NamedToken("lena", "web").Token), s.By(s.NamedToken("other", "ci").Token)
	for _, step := range [][2]string{{`{}`, "0 0"}, {`{"max_age_seconds": 60}`, "60 0"}, {`{"people": true}`, "60 60"}, {`{"max_age_seconds": 0}`, "0 0"}} {
		s.Op(engine.Write, shopApp+"/cache", step[0])
		if got := fmt.Sprint(checkIn(server, "web1", shopKey, 1).TtlSeconds, checkIn(developer, "laptop", shopKey, 1).TtlSeconds); got != step[1] {
			t.Errorf("after %s: %s, want %s", step[0], got, step[1])
		}
		if checkIn(outsider, "x", shopKey, 1).TtlSeconds+checkIn(developer, "laptop", "web/dev", 1).TtlSeconds != 0 {
			t.Errorf("after %s, an unreadable secret or one outside the app is cached", step[0])
		}
	}
}

func TestPreviewsAreNotCached(t *testing.T) {
	t.Parallel()
	s, app := newShop(t), strings.TrimPrefix(shopApp, "sys/apps/")
	s.Op(engine.Write, shopApp+"/cache", `{"max_age_seconds": 60}`)
	s.Op(engine.Write, "sys/variables/"+app+"/previews/a", `{"set": [{"name": "A"}]}`)
	if got := checkIn(s.enroll("default"), "web1", app+"/previews/a", 1); len(got.Excluded) != 1 || !strings.Contains(got.Reason, "preview") {
		t.Errorf("got %v", got)
	}
}

func (s *shop) awaitCaches(said *conclavev1.OrderStatement, state, want string) {
	s.Helper()
	s.Until(func() error {
		var all []string
		for _, x := range s.TargetsOf(said) {
			if x.Kind == "cache" {
				all = append(all, x.Name+" "+x.Status)
			}
		}
		if slices.Sort(all); strings.Join(all, ", ") != want || s.StateOf(said) != state {
			return fmt.Errorf("the order is %s, with %v", s.StateOf(said), s.TargetsOf(said))
		}
		return nil
	})
}

func TestOrdersNameCaches(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Op(engine.Write, shopApp+"/cache", `{"max_age_seconds": 3600}`)
	online, isolated := s.adopt("web1", ""), s.adopt("web2", "")
	checkIn(online, "web1", shopKey, 1)
	checkIn(isolated, "web2", shopKey, 1)
	said := s.Activate(scenario.Statement("path=secret/"+shopKey, order.Rotate))
	s.awaitCaches(said, order.Residual, "web1 residual, web2 residual")
	s.put()
	s.wantTurn(online, "urgent")
	checkIn(online, "web1", shopKey, 2)
	s.awaitCaches(said, order.Residual, "web1 done, web2 residual")
	s.note(`"retired_version": "1"`)
	s.awaitCaches(said, order.Done, "web1 done, web2 done")

	said = s.Activate(scenario.Statement("certificate="+ca.Serial(online.Operator), order.Revoke))
	s.awaitCaches(said, order.Residual, "web1 residual")
	s.Advance(2 * time.Hour)
	s.awaitCaches(said, order.Done, "web1 done")
}

// A cache counted as replaced with any later version, although that still had the leaked value.
func TestAnIntermediateVersionKeepsACacheResidual(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Op(engine.Write, shopApp+"/cache", `{"max_age_seconds": 3600}`)
	online, isolated := s.adopt("web1", ""), s.adopt("web2", "")
	checkIn(online, "web1", shopKey, 1)
	checkIn(isolated, "web2", shopKey, 1)
	said := s.Activate(scenario.Statement("path=secret/"+shopKey, order.Rotate))
	s.awaitCaches(said, order.Residual, "web1 residual, web2 residual")
	s.Must(engine.Write, "secret/data/"+shopKey, scenario.Classed("value-1", conclavev1.Class_CLASS_PASSWORD))
	checkIn(isolated, "web2", shopKey, 2)
	s.put()
	checkIn(online, "web1", shopKey, 3)
	s.awaitCaches(said, order.Residual, "web1 done, web2 residual")
}

func TestAJoiningServerDestroysNoVersion(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.put()
	s.Op(engine.Write, "secret/config", `{"max_versions": 1}`)
	s.Op(engine.Delete, shopApp+"/servers/"+ca.Serial(s.adopt("web1", "").Operator), "")
	s.Must(engine.Read, "secret/data/"+shopKey, &conclavev1.GetRequest{Version: 1})
}

func TestABlockerIsRecordedOrRejected(t *testing.T) {
	t.Parallel()
	const report = `{"secrets": [{"path": "secret/data/ci/prod", "blocker": "a script has the value"}]}`
	s := newShop(t)
	server := s.enroll("adopted")
	server.Rejects(engine.Write, shopApp+"/servers", report, "cannot block its rotation")
	for _, entry := range []string{`"{}"`, "null"} {
		s.Op(engine.Patch, "secret/metadata/ci/prod", fmt.Sprintf(`{"custom_metadata": {"server_%s": %s}}`, ca.Serial(server.Operator), entry))
		server.Op(engine.Write, shopApp+"/servers", report)
		if got := fmt.Sprint(s.Op(engine.Read, shopApp+"/servers", "")); !strings.Contains(got, "a script has") {
			t.Errorf("with the entry %s: %s", entry, got)
		}
	}
}

func TestAServerReportsAThousandSecrets(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.Op(engine.Write, shopApp+"/cache", `{"max_age_seconds": 60}`)
	var versions, files []string
	for i := range 1000 {
		path, in := fmt.Sprint("secret/data/", shopKey, i), scenario.Classed("value", conclavev1.Class_CLASS_PASSWORD)
		in.Metadata.CustomMetadata = &conclavev1.CustomMetadata{Fields: map[string]string{"adopted_field": "password"}}
		s.Must(engine.Write, path, in)
		versions = append(versions, fmt.Sprintf(`{"path": %q, "version": 1}`, path))
		files = append(files, fmt.Sprintf(`{"path": %q, "blocker": "a script", "files": "{}"}`, path))
	}
	server := s.enroll("adopted")
	server.Write(shopApp+"/servers", `{"secrets": [%s]}`, strings.Join(files, ","))
	server.Write(shopApp+"/caches/one", `{"secrets": [%s,%[1]s]}`, strings.Join(versions, ","))
	server.Write("sys/instances/one", `{"secrets": [%s]}`, strings.Join(versions, ","))
	r := s.Must(engine.Read, shopApp+"/servers", new(conclavev1.AppServersRequest)).(*conclavev1.AppServers)
	if used, cached := len(r.Servers[0].Secrets), len(r.Caches[0].Secrets); used != 1000 || cached != 1000 {
		t.Errorf("the server has %d secrets, and its cache %d", used, cached)
	}
}

func TestGuardsKeepSecretsOutOfCaches(t *testing.T) {
	t.Parallel()
	for _, action := range []string{"approval", order.Disable, order.Quarantine} {
		s := newShop(t)
		s.Op(engine.Write, shopApp+"/cache", `{"max_age_seconds": 60}`)
		server := s.adopt("web1", "")
		switch action {
		case "approval":
			s.Op(engine.Write, "identity/entity/name/second", "{}")
			s.Op(engine.Write, "sys/approval-requirements/secret/"+shopKey, `{"approvers": ["second"]}`)
		case order.Disable:
			s.Activate(scenario.Statement("path=secret/"+shopKey, action))
		default:
			s.Activate(scenario.Statement("certificate="+ca.Serial(server.Operator), action))
			server.Rejects(engine.Write, shopApp+"/turn", "{}", "break-glass order")
			server.Rejects(engine.Write, shopApp+"/caches/one", "{}", "break-glass order")
			continue
		}
		if r := checkIn(server, "web1", shopKey, 1); r.TtlSeconds != 0 || len(r.Excluded) != 1 {
			t.Errorf("%s: %v", action, r)
		}
	}
}

// Only "conclave adopt replace" checked a value, and a reboot then lost the file.
func TestValuesMustFitAdoptedFiles(t *testing.T) {
	t.Parallel()
	const data, unfit = "secret/data/" + shopKey, "original a=b!$"
	put := func(fields string) proto.Message {
		return &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(fields)}}}
	}
	s := newShop(t)
	s.Op(engine.Delete, "secret/metadata/"+shopKey, "")
	s.Must(engine.Write, data, put(`{"password": "`+unfit+`"}`))
	s.note(`"adopted_field": "password"`)
	s.adoptWith("web1", "", `{"quotings": ["raw"]}`)
	write := func(verb engine.Verb, in proto.Message, fits bool) {
		t.Helper()
		_, err := s.Do(s.Request(verb, data, in))
		if isRejected := strings.Contains(fmt.Sprint(err), "cannot hold"); isRejected == fits || fits && err != nil {
			t.Errorf("%s of %v: %v", verb, in, err)
		}
	}
	write(engine.Write, put(`{"password": "other a=b!$"}`), false)
	write(engine.Patch, &conclavev1.PatchRequest{MergePatch: []byte(`{"password": "a b"}`)}, false)
	write(engine.Patch, &conclavev1.PatchRequest{MergePatch: []byte(`{"note": "a b"}`)}, true)
	write(engine.Write, put(`{"password": "Word-1"}`), true)
	write(engine.Write, put(`{"password": "(see static_role)", "static_role": "database/static-creds/a"}`), true)
	write(engine.Write, put(`{"password": "(see static_role)"}`), false)
	write(engine.Write, put(`{"password": "`+unfit+`"}`), true) // the file had this text
	write(engine.Write, put(`{"password": "Word-2"}`), true)
	s.adoptWith("web2", "", `{"quotings": ["ini-word"]}`)
	write(engine.Write, put(`{"password": "`+unfit+`"}`), false)
}
