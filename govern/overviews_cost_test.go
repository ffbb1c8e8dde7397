package govern_test

import (
	"bytes"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// countOpened returns a function that says how many secrets and other records the node has
// decrypted since the last call.
func countOpened(s *scenario.Stage) func() (secrets, others int64) {
	var secrets, others atomic.Int64
	viewOf(s).Observe(func(r *engine.Record) {
		if bytes.Contains(r.Value, []byte(scenario.Canary)) {
			secrets.Add(1)
		} else {
			others.Add(1)
		}
	})
	return func() (int64, int64) { return secrets.Swap(0), others.Swap(0) }
}

func TestRecordsOpenedByOverviews(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for i := range 8 {
		putMany(s, fmt.Sprint("app", i, "/"), 250, "shop", "prod")
	}
	opened := countOpened(s)
	expect := func(after string, want int64) {
		t.Helper()
		s.Op(engine.Read, "sys/search", "")
		if secrets, _ := opened(); secrets != want {
			t.Errorf("after %s, the index opens %d secrets, want %d", after, secrets, want)
		}
	}
	expect("the unseal", 2000)
	s.Store("new", "first")
	expect("a write", 1)
	s.Write("sys/rotation/policies/one", `{"path": "secret/new", "max_age": "9d"}`)
	s.Write("sys/rotation/policies/all", `{"max_age": "90d"}`)
	s.Write("sys/mounts/other", `{"type": "kv"}`)
	expect("changes of policies and mounts", 0)
	s.CommitDirectly(func(tx *state.Tx) error {
		tx.SetBack(time.Second)
		return nil
	})
	expect("a clock correction", 2001)

	since := s.Node.Now().Add(-time.Hour).Format(time.RFC3339)
	for _, a := range []attempt{
		{"inventory", engine.Read, "sys/inventory", ""},
		{"filtered inventory", engine.Read, "sys/inventory", `{"owner": "nobody"}`},
		{"rotation report", engine.Read, "sys/rotation/report", ""},
		{"preview", engine.Write, "sys/rotation/policies/all/preview", `{"max_age": "30d"}`},
		{"checklist", engine.Read, "sys/checklist", `{"fresh": true}`},
		{"search", engine.Read, "sys/search", `{"query": "k1"}`},
		{"evidence pack", engine.Write, "sys/evidence/packs", `{"framework": "iso27001", "since": "` + since + `"}`},
	} {
		s.Op(a.verb, a.path, a.input)
		if secrets, others := opened(); secrets > 0 || others > 200 {
			t.Errorf("the %s opens %d secrets and %d other records, want 0 and at most 200", a.kind, secrets, others)
		}
	}
}

func TestIndexFollowsInTheBackground(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		team := s.NewNamespace("team")
		s.NamespaceShares("team")
		putMany(team, "", 100, "", "")
		s.Run()
		indexed := func(want float64) {
			t.Helper()
			<-time.After(5 * time.Second)
			if got := testutil.ToFloat64(s.Services.Inventory.Domain().Metrics); got != want {
				t.Errorf("the index has %v rows, want %v", got, want)
			}
		}
		indexed(101)

		m, _ := s.Services.Mounts.Of(viewOf(s), "secret/seed")
		s.Store("seed", "first")
		for range 12 { // more changes than the feed holds
			s.CommitDirectly(func(tx *state.Tx) error {
				seed, _, err := tx.Get(m.Prefix + "seed")
				for i := range 3000 {
					tx.Put(fmt.Sprint(m.Prefix, i), seed)
				}
				return err
			})
		}
		indexed(3102)
		opened := countOpened(s)
		s.Op(engine.Read, "sys/inventory", `{"recursive": true, "owner": "nobody"}`)
		if secrets, _ := opened(); secrets > 0 {
			t.Errorf("the first overview opens %d secrets", secrets)
		}
		s.SealNamespace("team")
		indexed(3001)
	})
}

func TestOverviewsReportADamagedRecord(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	putMany(s, "", 100, "shop", "prod")
	m, _ := s.Services.Mounts.Of(viewOf(s), "secret/k1")
	s.CommitDirectly(func(tx *state.Tx) error {
		tx.Put(m.Prefix+"k1", &engine.Record{Index: engine.Index{Version: 1}, Value: []byte{0xff}})
		return nil
	})
	s.Policy("list", `path "secret/*" { capabilities = ["list"] }`)
	lister := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"list"}}).Token)
	for path, input := range map[string]string{"inventory": `{"owner": "shop"}`, "rotation/report": "", "search": `{"query": "owner:shop"}`, "checklist": ""} {
		if out := fmt.Sprint(s.Op(engine.Read, "sys/"+path, input)); !strings.Contains(out, "cannot be read") {
			t.Errorf("%s does not mention the damage", path)
		}
		if out, _ := lister.As("", engine.Read, "sys/"+path, input); strings.Contains(fmt.Sprint(out), "cannot be read") {
			t.Errorf("%s mentions the damage to a caller who may not see the secret", path)
		}
	}
}

func TestIndexNoticesTheTimedDeletionOfAnEarlierVersion(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Write("secret/metadata/a", `{"delete_version_after": "1h"}`)
	s.Store("a", "first")
	s.Store("a", "second")
	s.Op(engine.Delete, "secret/data/a", "")
	for _, want := range []int{1, 0} {
		if got, _ := s.Op(engine.Read, "sys/rotation/report", "")["secrets"].([]any); len(got) != want {
			t.Errorf("the report has %d secrets, want %d", len(got), want)
		}
		s.Advance(2 * time.Hour)
	}
}
