//go:build accept && linux

package siem

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/audit/sink/sinktest"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestExportOfTheSIEMVerifies(t *testing.T) {
	t.Parallel()
	r, c := sinktest.Start(t, "syslog"), harness.Start(t, harness.Options{Nodes: 1})
	r.Settings.Backfill = true
	addSink(t, c.Client(), "siem", r.Settings)
	must(c.Client().KV("secret").Put(t.Context(), "stolen", client.Bytes([]byte("value"))))(t)
	c.Run("", "audit", "checkpoint")
	c.Run("", "audit", "sink", "test", "siem")
	key, export, n := filepath.Join(c.Dir, "audit.pub"), filepath.Join(c.Dir, "export.jsonl"), c.Nodes[0]
	writeFile(t, key, c.Run("", "audit", "key"))
	logged := func() []string {
		return slices.DeleteFunc(r.Events(), func(e string) bool { return strings.Contains(e, `"sys/audit/test"`) })
	}
	logs := map[string][]string{"n1": logOf(t, n.Dir)}
	testwait.Eventually(t, func() error { return compare(logs, logged(), true, false) })
	n.Stop()

	verify := func(events []string, more ...string) (string, error) {
		events = slices.Clone(events)
		rand.New(rand.NewPCG(1, 2)).Shuffle(len(events), func(i, j int) { events[i], events[j] = events[j], events[i] })
		writeFile(t, export, strings.Join(events, "\n")+"\n")
		return c.Try("", append([]string{"audit", "verify", "--key", key, export}, more...)...)
	}
	events := r.Events()
	if out, err := verify(slices.Concat(events, events[:5]), filepath.Join(n.Dir, "audit")); err != nil || !strings.Contains(out, "Signed") {
		t.Fatalf("the export fails: %v\n%s", err, out)
	}
	isTheft := func(e string) bool {
		return strings.Contains(e, `"kind":"request"`) && strings.Contains(e, "secret/data/stolen")
	}
	altered := slices.Clone(events)
	for i := range altered {
		if isTheft(altered[i]) {
			altered[i] = strings.Replace(altered[i], "stolen", "stolem", 1)
		}
	}
	for name, changed := range map[string][]string{"removed": slices.DeleteFunc(slices.Clone(events), isTheft), "altered": altered} {
		out, err := verify(changed)
		if want := fmt.Sprintf("record %d:", slices.IndexFunc(logs["n1"], isTheft)); err == nil || !strings.Contains(out+err.Error(), want) {
			t.Errorf("with a record %s, got %v, want %q:\n%s", name, err, want, out)
		}
	}

	// The forger writes a consistent log without the record and without checkpoints.
	forged := filepath.Join(c.Dir, "forged")
	log := must(audit.Open(audit.Options{Dir: forged, Node: "n1", Cluster: must(audit.OriginOf(filepath.Join(n.Dir, "audit")))(t).Cluster}))(t)
	for _, line := range logOf(t, n.Dir)[1:] {
		if record := must(audit.Parse([]byte(line)))(t); isTheft(line) || strings.HasPrefix(record.Path, "sys/audit/checkpoint") {
			must(log.Append(&audit.Record{Kind: audit.Event, Time: record.Time, Path: "sys/jobs/tidy"}))(t)
		} else {
			must(log.Append(record))(t)
		}
	}
	must(0, log.Close())(t)
	if out, err := c.Try("", "audit", "verify", forged); !strings.Contains(out, "intact") || !strings.Contains(fmt.Sprint(err), "no checkpoint covers") {
		t.Errorf("the rewritten log alone: %v\n%s", err, out)
	}
	if out, err := verify(events, forged); err == nil || !strings.Contains(out+err.Error(), "does not match") {
		t.Errorf("the rewritten log passes: %v\n%s", err, out)
	}
}

func TestDeadSinkAndABoundedLog(t *testing.T) {
	testsize.FullOnly(t, "it waits for two passes of retention; audit/sink checks the gap event on every commit")
	t.Parallel()
	r, c := sinktest.Start(t, "http"), harness.New(t, harness.Options{Nodes: 1})
	r.Kill()
	n, ca, token := c.Nodes[0], filepath.Join(c.Dir, "sink.crt"), filepath.Join(c.Dir, "sink.token")
	writeFile(t, ca, r.Settings.Ca)
	writeFile(t, token, r.Settings.Token+"\r\n")
	n.Configure(fmt.Sprintf("audit_sink \"siem\" {\ntype = \"http\"\naddress = %q\nca_file = %q\ntoken_file = %q\nbackfill = true\n}", r.Settings.Address, ca, token))
	n.Configure("audit {\nmax_size = \"8MiB\"\ndelete_undelivered = false\n}")
	c.Init()
	restart(c)

	kv, path := c.Client().KV("secret"), strings.Repeat("long/", 150)+"name"
	must(kv.Put(t.Context(), path, client.Bytes([]byte("value"))))(t)
	traffic := load.Start(4, func(ctx context.Context, _, _ int) error { _, err := kv.Get(ctx, path); return err })
	defer traffic.Stop()
	testwait.Within(t, patience, func() error {
		if traffic.Done() < 6000 {
			return fmt.Errorf("%d requests are done", traffic.Done())
		}
		return nil
	})
	if traffic.Stop(); len(traffic.Failures()) > 0 {
		t.Fatal(traffic.Failures())
	}
	awaitAlarm := func(text string) {
		t.Helper()
		testwait.Within(t, patience, func() error {
			if status := c.Run("", "status"); !strings.Contains(status, text) {
				return fmt.Errorf("the status is\n%s", status)
			}
			return nil
		})
	}
	dir := filepath.Join(n.Dir, "audit")
	awaitAlarm("a sink has not delivered")
	all := logOf(t, n.Dir) // It fails if a file is missing.

	config := filepath.Join(c.Dir, "n1.hcl")
	writeFile(t, config, strings.Replace(string(must(os.ReadFile(config))(t)), "delete_undelivered = false", "delete_undelivered = true", 1))
	restart(c)
	testwait.Within(t, patience, func() error {
		if origin, err := audit.OriginOf(dir); err != nil || origin.First == 0 {
			return fmt.Errorf("no file was deleted: %v", err)
		}
		return nil
	})
	must(kv.Get(t.Context(), path))(t)
	n.Stop() // Retention has finished its pass.
	n.Start()
	c.Unseal()
	r.Resume()
	awaitAlarm("the audit sink siem lacks records of n1")

	next, gaps := 0, 0
	testwait.Within(t, patience, func() error {
		next, gaps = 0, 0
		for _, event := range r.Events() {
			if p, ok := placeOf(event); ok && p.n > next {
				t.Fatalf("records %d to %d are missing without a gap event", next, p.n-1)
			} else if ok {
				next = max(next, p.n+1)
			} else if gap := must(audit.Parse([]byte(event)))(t); gap.Field("first") == strconv.Itoa(next) {
				next, gaps = must(strconv.Atoi(gap.Field("last")))(t)+1, gaps+1
				if kept := int(must(audit.OriginOf(dir))(t).First); next > kept {
					t.Fatalf("the log has the records from %d on, but the event is %s", kept, event)
				}
			}
		}
		if next < len(all) || gaps == 0 {
			return fmt.Errorf("%d of %d records are accounted for, with %d gaps", next, len(all), gaps)
		}
		return nil
	})
	c.Run("", "audit", "sink", "acknowledge", "siem")
	testwait.Eventually(t, func() error {
		if status := c.Run("", "status"); strings.Contains(status, "lacks records") {
			return fmt.Errorf("the status is\n%s", status)
		}
		return nil
	})
}
