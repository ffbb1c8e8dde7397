package govern_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// putPlain stores secrets in the form of an unversioned mount, which has no times.
func putPlain(s *scenario.Stage, directory string, count int) {
	m, _ := s.Services.Mounts.Of(viewOf(s), "secret/any")
	s.CommitDirectly(func(tx *state.Tx) error {
		for i := range count {
			tx.Put(fmt.Sprint(m.Prefix, directory, i), &engine.Record{Index: engine.Index{Version: 1}, Value: []byte(`{"password": "` + scenario.Canary + `"}`)})
		}
		return nil
	})
}

func TestLargeMountIsReloadedInTheBackground(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		for i := range 4 {
			putPlain(s, fmt.Sprint(i, "/"), 2500)
		}
		s.Write("sys/rotation/policies/one", `{"path": "secret/0/0", "max_age": "9d"}`)
		s.Run()
		<-time.After(3 * time.Second)
		synctest.Wait()
		s.Write("sys/labels/secret", `{"owner": "shop"}`)

		opened := countOpened(s)
		page := s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Limit: 1}).(*conclavev1.Inventory)
		if secrets, _ := opened(); secrets > 2 || page.Credentials[0].Owner != "shop" {
			t.Errorf("a page opens %d secrets, and has %v", secrets, page.Credentials)
		}
		stop := s.RunJobs("rotation-policies")
		synctest.Wait()
		if secrets, _ := opened(); secrets > 10 || countOverdue(s) != 1 {
			t.Errorf("during the reload, the rotation job opens %d secrets and counts %v as overdue", secrets, countOverdue(s))
		}
		stop()
		<-time.After(5 * time.Second)
		if secrets, _ := opened(); secrets < 10_000 {
			t.Errorf("the next round opens only %d secrets", secrets)
		}
	})
}

func countOverdue(s *scenario.Stage) float64 {
	registry := prometheus.NewRegistry()
	registry.MustRegister(s.Core)
	families, err := registry.Gather()
	for _, family := range families {
		for _, m := range family.Metric {
			if family.GetName() == "conclave_rotation_secrets" && m.Label[0].GetValue() == "overdue" {
				return m.Gauge.GetValue()
			}
		}
	}
	s.Fatal("the metric is missing:", err)
	return 0
}

func TestCertificatesAreReloadedOnlyIfTheyCanHaveChanged(t *testing.T) {
	t.Parallel()
	const count = 20
	s := newEstate(t, 1).Stage
	for range count {
		s.Write("pki/issue/web", `{"common_name": "www.example.com"}`)
		s.Write("ssh/issue/web", `{"key_type": "ed25519", "valid_principals": "ada"}`)
	}
	opened := countOpened(s)
	for _, c := range []struct {
		attempt
		reloads string
	}{
		{attempt{"an unchanged role", engine.Patch, "pki/roles/web", `{"ttl": "2160h"}`}, ""},
		{attempt{"an unchanged role with no_store", engine.Patch, "pki/roles/fast", `{"ttl": "1h"}`}, ""},
		{attempt{"an unchanged SSH role", engine.Write, "ssh/roles/web", fmt.Sprintf(sshRole, "")}, ""},
		{attempt{"a secret named like an issuer", engine.Write, "secret/data/issuer/token", `{"data": {"a": "b"}}`}, ""},
		{attempt{"another SSH mount", engine.Write, "sys/mounts/hosts", `{"type": "ssh"}`}, ""},
		{attempt{"a role's owner", engine.Patch, "pki/roles/web", `{"owner": "shop"}`}, "pki"},
		{attempt{"an SSH role's owner", engine.Write, "ssh/roles/web", fmt.Sprintf(sshRole, "shop")}, "ssh"},
		{attempt{"a revoked issuer", engine.Write, "pki/issuer/root/revoke", `{}`}, "pki"},
	} {
		s.Op(engine.Read, "sys/inventory", "")
		s.Op(c.verb, c.path, c.input)
		for _, path := range []string{"pki", "ssh"} {
			opened()
			s.Must(engine.Read, "sys/inventory", &conclavev1.InventoryRequest{Path: path})
			if _, records := opened(); records >= count != (path == c.reloads) {
				t.Errorf("after %s, the index of %s opens %d records", c.kind, path, records)
			}
		}
		indexEqualsRecords(s)
	}
}

func TestLoadEndsWhenItsNamespaceIsSealed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	s.NamespaceShares("team")
	for i := range 5 {
		putMany(team, fmt.Sprint(i, "/"), 250, "", "")
	}
	in := spacesOf(s)[1].View
	m, _ := s.Services.Mounts.Of(in, "secret/any")
	var secrets atomic.Int64
	in.Observe(func(r *engine.Record) {
		if strings.Contains(string(r.Value), scenario.Canary) && secrets.Add(1) == 1 {
			s.SealNamespace("team")
		}
	})
	if _, err := s.Services.Inventory.Table(in, m, "secret", s.Node.Now()); !fault.Is(err, fault.Unavailable) || secrets.Load() >= 1250 {
		t.Errorf("the index opens %d secrets, and returns %v", secrets.Load(), err)
	}
}

func TestIndexWipesTheVersionsThatItOpens(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Store("a", "first")
	s.Store("a", "second")
	s.CommitDirectly(func(tx *state.Tx) error { // the fields of a marked secret are compared with its mark
		item, err := s.Services.Inventory.Find(tx, s.Node.Now(), "secret/a")
		if err != nil {
			return err
		}
		return s.Services.Inventory.Mark(tx, s.Node.Now(), item, "", "a test")
	})
	s.Write("secret/destroy/a", `{"versions": [2]}`)
	var values [][]byte
	viewOf(s).Observe(func(r *engine.Record) {
		if strings.Contains(string(r.Value), scenario.Canary) {
			values = append(values, r.Value)
		}
	})
	s.Op(engine.Read, "sys/search", "")
	if len(values) == 0 || strings.Contains(fmt.Sprintf("%s", values), scenario.Canary) {
		t.Errorf("the index leaves %q", values)
	}
}

func TestSearchPagesThroughSecretsWithoutATime(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	putPlain(s, "a", 1)
	for i := range 20 {
		s.Write(fmt.Sprint("secret/data/k", i), `{"data": {"password": "a"}}`)
	}
	var found []*conclavev1.FoundCredential
	for in, more := (&conclavev1.FindRequest{Order: "changed", Limit: 5}), true; more; more = in.After != "" {
		page := s.Must(engine.Read, "sys/search", in).(*conclavev1.FindResponse)
		found, in.After = append(found, page.Credentials...), page.GetNextAfter()
	}
	if len(found) != 21 || found[20].Changed != nil {
		t.Errorf("the pages have %d of 21 secrets, and end with %v", len(found), found[len(found)-1])
	}
}
