package evidence_test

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
	"github.com/conclave-secrets/conclave/internal/testsize"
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
