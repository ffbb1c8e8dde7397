package lifecycle_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

const (
	previews, previewData = dev + "/previews", "secret/data/web/orders/dev/previews/"
	overridePort          = `{"set": [{"name": "PORT", "value": "2"}]}`
)

func TestPreviewsExpireAfterTheLastWrite(t *testing.T) {
	s, days := newService(t), 24*time.Hour
	s.expect(s.Write(previews+"/a", `{"set": [{"name": "DRY"}], "dry_run": true}`), "created:true")
	s.expect(s.Write(previews+"/a", overridePort), "created:true", "!DRY")
	s.Advance(6 * days)
	s.expect(s.Write(previews+"/a", overridePort), "created:false", "changed:[]")
	s.Advance(6 * days)
	s.Op(engine.Delete, previewData+"a", "")
	s.Write("secret/undelete/web/orders/dev/previews/a", `{"versions": [2]}`)
	s.expect(s.Op(engine.Read, previews, ""), "variables:[PORT]")
	s.Advance(2 * days)
	s.Write("secret/undelete/web/orders/dev/previews/a", `{"versions": [2]}`)
	s.Rejects(engine.Read, previewData+"a", "", "has expired")
	s.expect(s.Op(engine.Read, previews, ""), "previews:[]")
	s.expect(s.Write(previews+"/a", `{"set": [{"name": "NEW"}]}`), "created:true", "!PORT")
}

func TestPreviewsRejectBadInput(t *testing.T) {
	s := newService(t)
	s.Write(previews+"/a", overridePort)
	for input, want := range map[string]string{
		`{"set": [{"name": "A", "value": "${PORT}", "reference": true}]}`: "only literal",
		`{"set": [{"name": "A", "file": true}]}`:                          "only literal",
		`{"set": [{"name": "A"}], "ttl_seconds": 2592001}`:                "30 days",
		`{"set": [{"name": "LD_PRELOAD"}]}`:                               "how programs run",
		`{"set": [{"name": "key"}]}`:                                      "would both set",
		`{"unset": ["KEY"]}`:                                              "does not override",
	} {
		s.Rejects(engine.Write, previews+"/a", input, want)
	}
	s.Rejects(engine.Write, previewData+"a", `{"data": {"PORT": "3"}}`, "is a preview")
	s.Rejects(engine.Patch, previewData+"a", `{"data": {"PORT": "3"}}`, "is a preview")
	s.Rejects(engine.Write, "sys/move", `{"from": "secret/web/orders/dev/previews/a", "to": "secret/web/shared/dev/previews/a"}`, "is a preview")
	const refer = `{"grant": true, "set": [{"name": "A", "reference": true, "value": "${secret/web/orders/dev/previews/%s#PORT}"}]}`
	s.Rejects(engine.Write, dev, fmt.Sprintf(refer, "a"), "cannot be a target")

	s.Write(previewData+"old", `{"data": {"PORT": "3"}}`)
	s.Rejects(engine.Write, previews+"/old", overridePort, "ordinary secret")
	s.Rejects(engine.Delete, previews+"/old", "", "has no preview")
	s.Write(dev, refer, "old")
	s.Op(engine.Delete, config, "") // or the target could not be purged
	s.Op(engine.Delete, "secret/metadata/web/orders/dev/previews/old", "")
	s.Must(engine.Write, "secret/undelete/web/orders/dev/config", new(conclavev1.VersionsRequest))
	s.Rejects(engine.Write, previews+"/old", overridePort, "refers to")
}

func TestWritersOfPreviewsReadTheParentAndItsTargets(t *testing.T) {
	s := newService(t)
	s.Op(engine.Write, dev, setURL)
	rules := `path "` + previewData + `*" { capabilities = ["create", "read", "update"] }`
	for _, missing := range []string{config, target, ""} {
		if _, err := s.As(s.with("writer", rules), engine.Write, previews+"/a", overridePort); (err == nil) != (missing == "") {
			t.Errorf("without %q: %v", missing, err)
		}
		rules += fmt.Sprintf("\npath %q { capabilities = [\"read\"] }", missing)
	}
	s.Write("sys/auth/approle", `{"type": "approle"}`)
	reader := s.with("reader", `path "sys/apps/*" { capabilities = ["create", "update"] }
path "secret/*" { capabilities = ["read", "list"] }`)
	_, err := s.As(reader, engine.Write, "sys/apps/web/orders/dev/identities/ci", `{"identity": "approle", "previews": true}`)
	s.expect(err, "more access than you", "previews/*")
}

func TestPreviewsLeaveNoRecords(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := service{scenario.New(t).Unseal()}
		s.Write("sys/services/web/orders", `{}`)
		s.Write(previewData+"ordinary", `{"data": {"PORT": "3"}}`)
		const key = `{"set": [{"name": "KEY", "value": "sampling0f3a9c1d77e2b4a6"}]}`
		s.Write(dev, key)
		records := func() (all []string) {
			v, _ := s.Services.Host.View()
			for path := range v.Scan("", "") {
				if strings.Contains(path, "previews") {
					all = append(all, path)
				}
			}
			return all
		}
		isOrdinary := func(path string) bool { return strings.HasSuffix(path, "/ordinary") }
		baseline := records()
		for batch := range testsize.Rounds(6, 1) {
			for n := range 500 {
				s.Write(fmt.Sprintf("%s/pr-%d-%d", previews, batch, n), overridePort)
			}
			s.Rejects(engine.Write, previews+"/more", overridePort, "the limit")
			first := fmt.Sprintf("pr-%d-0", batch)
			s.Write("secret/destroy/web/orders/dev/previews/"+first, `{"versions": [1]}`)
			s.Write(previews+"/"+first, key)
			saved := s.Snapshot()
			s.Op(engine.Delete, previews+"/"+first, "")
			s.MustRestore(new(snapshot.Request), saved)
			s.Op(engine.Read, previewData+first, "")
			s.Services.Readers.HandOver(t.Context())
			s.expect(s.Write(dev+"/leaked", `{"names": ["KEY"]}`), "previews/"+first)
			if n := len(records()) - len(baseline); n != 502 {
				t.Errorf("%d records for 500 previews, one mark and one list of readers", n)
			}
			// The mark stays, because a restore can bring the preview back.
			mark := strings.TrimSuffix(baseline[slices.IndexFunc(baseline, isOrdinary)], "ordinary") + first
			baseline = slices.Sorted(slices.Values(append(baseline, "core/compromised/"+mark)))
			s.Advance(8 * 24 * time.Hour)
			stop := s.RunJobs("tidy", "readers")
			<-time.After(2 * time.Minute)
			if stop(); !slices.Equal(records(), baseline) {
				t.Fatalf("got the records %q, want %q", records(), baseline)
			}
		}
	})
}

func TestPreviewsStopOnlyOlderClients(t *testing.T) {
	s := newService(t)
	s.Write(previews+"/a", overridePort)
	stored := s.Must(engine.Read, previewData+"a", new(conclavev1.GetRequest)).(*conclavev1.GetResponse)
	s.expect(stored.References, "0.5.0")
	s.expect(client.SecretOf("a", stored).Files(), "=[]")
	s.expect(s.Write(previews+"/a", `{"set": [{"name": "preview"}]}`), "notes:[]")
	s.expect(s.Op(engine.Read, "sys/access/who/secret/web/orders/dev/previews/a", ""), "--previews")
}
