//go:build accept && linux

package foundation

import (
	"context"
	"crypto/rand"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/canary"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// planted are texts that exist nowhere else.
type planted struct {
	secrets []string // may be nowhere
	names   []string // may be in the audit log only
}

func (p *planted) secret() string {
	p.secrets = append(p.secrets, rand.Text())
	return p.secrets[len(p.secrets)-1]
}

func (p *planted) name() string {
	p.names = append(p.names, rand.Text())
	return p.names[len(p.names)-1]
}

// plant uses secrets in every way, also in calls that fail. Whatever the clients are told goes to
// c.Output.
func plant(t *testing.T, c *harness.Cluster, count int) *planted {
	p := &planted{secrets: append([]string{c.RootToken}, c.Shares...)}
	kv := c.Client().KV("")
	note := func(result any, err error) { fmt.Fprintf(&c.Output, "%v %+v %#v %v\n", result, result, result, err) }
	object := func() client.Value { return client.Object(map[string]string{p.secret(): p.secret()}) }
	for i := range count {
		path := p.name() + "/" + p.name()
		ctx := long(t)
		v, err := kv.Put(ctx, path, object(), client.SetOwner(p.name()), client.SetDescription(p.name()))
		if note(v, err); err != nil {
			t.Fatal(err)
		}
		switch i % 10 {
		case 0:
			note(kv.Put(ctx, path, client.Bytes([]byte(p.secret()))))
		case 1:
			note(kv.Patch(ctx, path, map[string]any{p.secret(): map[string]string{"deep": p.secret()}}))
		case 2:
			note(kv.Put(ctx, path, object(), client.CheckAndSet(7)))
		case 3:
			note(kv.Put(ctx, path, object(), client.SetClass(client.TLSCert)))
		case 4:
			note(kv.Put(ctx, path, client.Bytes([]byte(p.secret())), client.SetClass(client.SSHKey)))
		case 5:
			note(kv.BatchWrite(ctx, new(client.Batch).Put(path, object()).Put(p.name(), object())))
		case 6:
			note(nil, kv.Delete(ctx, path))
			note(kv.Get(ctx, path))
		case 7:
			note(kv.Get(ctx, path))
			note(kv.Put(ctx, path, client.Bytes([]byte(strings.Repeat(p.secret(), 50_000)))))
		case 8:
			config := c.Config()
			config.Certificate, config.Key, config.Token = nil, nil, p.secret()
			stranger, err := client.New(config)
			if err != nil {
				t.Fatal(err)
			}
			note(stranger.KV("").Get(ctx, path))
			note(nil, stranger.Close())
		case 9:
			out, err := c.Try(p.secret(), "kv", "put", "secret/"+path, p.secret()+"=-")
			note(out, err)
			out, err = c.Try(p.secret()+"\n", "operator", "unseal")
			note(out, err)
		}
	}
	return p
}

// leaks scans all that nodes have written and all that they and the commands have said.
func leaks(t *testing.T, c *harness.Cluster, p *planted) []canary.Hit {
	secrets := canary.New(p.secrets...)
	everything := canary.New(append(p.secrets, p.names...)...)
	hits := secrets.Text("the output of the clients", c.Output.String())
	scan := func(s *canary.Scanner, dir string, skip func(string) bool) {
		found, err := s.Dir(dir, skip)
		if err != nil {
			t.Fatal(err)
		}
		hits = append(hits, found...)
	}
	for _, n := range c.Nodes {
		audit := filepath.Join(n.Dir, "audit")
		scan(everything, n.Dir, func(path string) bool { return path == audit })
		scan(secrets, audit, nil)
		for _, page := range []string{"/metrics", "/healthz", "/readyz"} {
			_, body, err := n.Get(page)
			if err != nil {
				t.Fatal(err)
			}
			hits = append(hits, everything.Text(n.ID+page, body)...)
		}
	}
	scan(everything, c.Dir, func(path string) bool {
		return path != c.Dir && filepath.Ext(path) != ".log" // data directories are scanned above
	})
	return hits
}

func TestNothingReadableIsWritten(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	p := plant(t, c, testsize.Rounds(200, 40))
	if !testsize.Short() {
		awaitSnapshot(t, c)
	}
	restarted := c.Leader()
	restarted.Stop()
	restarted.Start()
	c.AwaitReady()
	hits := leaks(t, c, p)
	for _, h := range hits[:min(len(hits), 20)] {
		t.Error(h)
	}
	harness.Report(t, "none", "%d of %d secrets and names found in files and outputs", len(hits), len(p.secrets)+len(p.names))
}

// awaitSnapshot writes until a node has saved a snapshot.
func awaitSnapshot(t *testing.T, c *harness.Cluster) {
	kv := c.Client().KV("")
	l := load.Start(4, func(ctx context.Context, worker, i int) error {
		_, err := kv.Put(ctx, fmt.Sprint("many/", worker), client.Bytes([]byte("x")))
		return err
	})
	defer l.Stop()
	for found := 0; found == 0; {
		awaitProgress(t, l, 1000)
		files, err := filepath.Glob(filepath.Join(c.Dir, "n*", "raft", "snapshots", "*", "state.bin"))
		if err != nil {
			t.Fatal(err)
		}
		found = len(files)
	}
}

// The scan above has teeth: with records in clear text it finds values and names.
func TestScanFindsUnsealedRecords(t *testing.T) {
	t.Parallel()
	o := harness.Options{Nodes: 1, Build: harness.Build{Instrumented: true}, Env: []string{"CONCLAVE_OFF=sealing"}}
	c := harness.Start(t, o)
	p := plant(t, c, 10)
	found := map[string]bool{}
	for _, h := range leaks(t, c, p) {
		found[h.Canary] = true
	}
	any := func(canaries []string) bool {
		for _, c := range canaries {
			if found[c] {
				return true
			}
		}
		return false
	}
	if !any(p.secrets) || !any(p.names) {
		t.Errorf("the records are not sealed, but the scan finds secrets: %v, names: %v", any(p.secrets), any(p.names))
	}
}
