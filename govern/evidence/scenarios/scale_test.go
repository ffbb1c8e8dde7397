package scenarios_test

import (
	"crypto/rand"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// populate gives each identity a policy and a directory of 100 labeled secrets.
func populate(s stage, identities int) {
	s.write("sys/rotation/policies/all", `{"max_age": "90d"}`)
	for i := range identities {
		name := fmt.Sprint("app-", i)
		s.write("sys/policies/acl/"+name, `{"policy": %q}`, `path "secret/data/`+name+`/*" { capabilities = ["read"] }`)
		s.write("identity/entity/name/"+name, `{"policies": [%q]}`, name)
		s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: name, Entity: name, Role: conclavev1.Role_ROLE_CLIENT, Policies: []string{"default"}, CertificateRequest: must(coretest.Request()),
		})
		batch := &core.Request{ID: state.NewID(), Certificate: s.Operator}
		for j := range 100 {
			batch.Ops = append(batch.Ops, core.Op{Verb: engine.Write, Path: fmt.Sprintf("secret/data/%s/%d", name, j), Input: &conclavev1.PutRequest{
				Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: fmt.Appendf(nil, `{"password": %q}`, rand.Text())}},
				Metadata: &conclavev1.Metadata{
					Class: new(conclavev1.Class_CLASS_PASSWORD), Owner: new(fmt.Sprint("team-", i/10)), Environment: new([]string{"dev", "prod"}[i%2]),
				},
			}})
		}
		must(s.Do(batch))
	}
	if err := s.AuditLog.Tidy(s.Context(), audit.Retention{}); err != nil { // a node indexes its log every 10 seconds
		s.Fatal(err)
	}
}

func TestPackCoversEveryPageOfTheRotationReport(t *testing.T) {
	t.Parallel()
	const identities, last = 21, "secret/app-9/99"
	s := newStage(t)
	populate(s, identities)
	s.person("requester").write("sys/rotation/exceptions/"+last, `{"reason": "a test", "expires": %q}`, s.Node.Clock.Add(200*day).Format(time.RFC3339))
	s.person("approver").write("sys/rotation/approve/"+last, `{}`)
	s.Policy("no-pages", `
path "*" { capabilities = ["create", "read", "update", "list", "sudo"] }
path "sys/rotation/report" {
  capabilities      = ["read"]
  denied_parameters = { "after" = ["secret/*"] }
}`)
	for name, author := range map[string]stage{"in pages": s, "in one page": {s.Person("author", "no-pages")}} {
		p, paths := author.create("iso27001", day), map[string]bool{}
		rotation := p.item("rotation")
		for _, row := range rotation.Tables[0].Rows {
			paths[row[1]] = true
		}
		if rows, examined := len(rotation.Tables[0].Rows), rotation.Criteria[0].Examined; len(paths) != 100*identities || rows != len(paths) || examined != rows {
			t.Errorf("%s: %d secrets in %d rows, %d examined; %v", name, len(paths), rows, examined, rotation.Gaps)
		}
		if !strings.Contains(p.file("items/accepted-risks/exceptions.csv"), last) {
			t.Errorf("%s: the exception of the last secret is missing", name)
		}
	}
}

// packTime is the median of five times to create, download and verify a pack with all items.
func packTime(b *testing.B, identities int) (median time.Duration, size uint32) {
	s := newStage(b)
	populate(s, identities)
	var times []time.Duration
	for range 5 {
		runtime.GC()
		began := time.Now()
		p := s.create("iso27001", 90*day)
		times, size = append(times, time.Since(began)), p.Size
		for name, rows := range map[string]int{"inventory/credentials": 100 * identities, "rotation/ages": 100 * identities, "access/grants": identities} {
			if strings.Count(p.file("items/"+name+".csv"), "\n") <= rows {
				b.Fatalf("%s has fewer than %d rows", name, rows)
			}
		}
	}
	slices.Sort(times)
	return times[len(times)/2], size
}

// BenchmarkPackScales creates, downloads and verifies a pack with 100,000 secrets and 1,000
// identities, and with a tenth of both. The target is a ratio of at most 12 between the medians of
// five runs.
func BenchmarkPackScales(b *testing.B) {
	identities := testsize.Rounds(1000, 100)
	for b.Loop() {
		small, _ := packTime(b, identities/10)
		large, size := packTime(b, identities)
		b.ReportMetric(large.Seconds()/small.Seconds(), "ratio")
		b.ReportMetric(large.Seconds(), "s/pack")
		b.ReportMetric(float64(size)/(1<<20), "MiB/pack")
		b.ReportMetric(float64(100*identities), "secrets")
	}
}
