//go:build linux

package harness

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/instrument"
)

// The clock of a program built with the overlay is where the file says.
func TestClock(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	build, err := instrument.Prepare(dir, map[string]string{})
	if err != nil {
		t.Fatal(err)
	}
	program := `package main
import (
	"time"
)
func main() { println(time.Now().Year()) }`
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	n := &Node{t: t, clock: filepath.Join(dir, "clock")}
	if err := os.WriteFile(n.clock, make([]byte, 8), 0o600); err != nil {
		t.Fatal(err)
	}
	n.SetClock(100 * 365 * 24 * time.Hour)
	c := build.Command("run", filepath.Join(dir, "main.go"))
	c.Env = append(c.Environ(), instrument.ClockVariable+"="+n.clock)
	out, err := c.CombinedOutput()
	if want := time.Now().AddDate(100, 0, -25).Format("2006"); err != nil || strings.TrimSpace(string(out)) != want {
		t.Errorf("%v: %s, want the year %s", err, out, want)
	}
}

func TestCluster(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{})
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if _, err := c.Client(c.Nodes[0]).KV("").Put(ctx, "a", client.Bytes([]byte("b"))); err != nil {
		t.Fatal(err)
	}
	old := c.Leader()
	old.Kill()
	for _, n := range c.Others(old) {
		s, err := c.Client(n).KV("").Get(ctx, "a")
		if err != nil || string(s.Bytes()) != "b" {
			t.Errorf("%s: %v", n.ID, err)
		}
	}
	old.Start()
	old.AwaitReady()
}

func TestCaller(t *testing.T) {
	t.Parallel()
	c := Start(t, Options{Profile: Production, Nodes: 1})
	for name, root := range map[string]Caller{"http": c.HTTP(c.Nodes[0]), "grpc": c.GRPC()} {
		root.Must(t, "write", "sys/namespaces/"+name, nil)
		inner := root.In(name)
		inner.Must(t, "write", "sys/mounts/kv", map[string]any{"type": "kv-v2", "required_metadata": []string{"owner"}}) // a second one in the root namespace would fail
		token := inner.Must(t, "write", "auth/token/create", map[string]string{"policies": "default"}).Fields()["client_token"].(string)
		for want, caller := range map[string]Caller{"missing: owner": inner, "permission denied": inner.As(token)} {
			if _, err := caller.Try(t.Context(), "write", "kv/data/a", []byte(`{"data": {"a": "b"}}`)); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%s: got %v, want %q", name, err, want)
			}
		}
	}
}
