//go:build linux

// Package tenants attacks namespaces from outside: with disks, with keys, and with what belongs to
// others.
package tenants

import (
	"bytes"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/cluster/store"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/server/devcluster"
)

// thief has the disk of a node and enough shares for the root key.
type thief struct {
	testing.TB
	values map[string][]byte // sealed ones with their names: of the log and of all snapshots
	open   map[string][]byte // the open area
	plain  [][]byte
	keys   map[string][]byte // those of namespaces by their ids, sealed
}

// steal reads all that Raft keeps on a disk.
func steal(t testing.TB, dir string) *thief {
	th := &thief{TB: t, values: map[string][]byte{}, open: map[string][]byte{}, keys: map[string][]byte{}}
	log, err := store.Open(store.Options{Path: filepath.Join(dir, "raft.db")})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	snapshots, err := raft.NewFileSnapshotStore(dir, 2, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	list, err := snapshots.List()
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range list {
		_, r, err := snapshots.Open(s.ID)
		if err != nil {
			t.Fatal(err)
		}
		f := fsm.New(fsm.Options{})
		if err := f.Restore(r); err != nil {
			t.Fatal(fault.Detail(err))
		}
		for name, record := range f.State().Scan("") {
			th.add(name, record.Value)
		}
	}
	first, _ := log.FirstIndex()
	last, _ := log.LastIndex()
	for i := first; i <= last && i > 0; i++ {
		var entry raft.Log
		if err := log.GetLog(i, &entry); err != nil {
			t.Fatal(err)
		}
		if txns, err := fsm.Decode(entry.Data); entry.Type == raft.LogCommand && err == nil {
			for _, txn := range txns {
				for _, change := range txn.Changes {
					th.add(change.Name, change.Value)
				}
			}
		}
	}
	t.Logf("%s: %d snapshots, the log from %d to %d, %d values", filepath.Base(dir), len(list), first, last, len(th.values))
	return th
}

func (t *thief) add(name fsm.Name, value []byte) {
	if path, ok := strings.CutPrefix(string(name), string(fsm.Open(""))); ok {
		t.open[path] = value
	} else if value != nil {
		t.values[string(name)+string(value)] = value
	}
}

// unlock opens whatever the root key opens, and with the keys found there what those open, until
// there is nothing new.
func (t *thief) unlock(id string, shares [][]byte) {
	params, err := seal.ParseParams(t.open["seal/params"])
	if err != nil {
		t.Fatal(err)
	}
	var root *secret.Bytes
	ceremony := seal.NewCeremony(id, params)
	for i := 0; root == nil; i++ {
		if _, root, err = ceremony.Add(secret.Copy(shares[i])); err != nil {
			t.Fatal(err)
		}
	}
	ring, err := keyring.Unwrap(root, id, t.open["seal/keyring"])
	if err != nil {
		t.Fatal(err)
	}
	keys := []*keyring.Namespace{ring.Namespace("")}
	for len(keys) > 0 {
		key := keys[0]
		keys = keys[1:]
		for whole, value := range t.values {
			plain := try(key, whole[:len(whole)-len(value)], value)
			if plain == nil {
				continue
			}
			t.plain = append(t.plain, plain)
			if _, after, ok := bytes.Cut(plain, []byte("core/keys/")); ok && len(after) > 24 {
				t.keys[string(after[:24])] = value
				keys = append(keys, ring.Tenant(string(after[:24]), secret.Copy(plain[len(plain)-32:])))
			}
		}
	}
}

// try opens a value as one of the root namespace or, without the id before it, of another.
func try(key *keyring.Namespace, name string, value []byte) []byte {
	for _, skip := range []int{0, 1 + 12} {
		if len(value) > skip {
			if plain, err := key.Open([]byte(name), value[skip:]); err == nil {
				return plain
			}
		}
	}
	return nil
}

func (t *thief) has(text string) bool {
	for _, plain := range t.plain {
		if bytes.Contains(plain, []byte(text)) {
			return true
		}
	}
	return false
}

// TestDeletedNamespaceCannotBeOpened deletes one of two namespaces, with one in it, and gives the
// disks and shares to a thief.
func TestDeletedNamespaceCannotBeOpened(t *testing.T) {
	t.Parallel()
	log := new(journal)
	options := devcluster.Options{Dir: t.TempDir(), Nodes: clienttest.Addresses(3), Logger: slog.New(slog.NewTextHandler(log, nil))}
	start := func() *devcluster.Cluster {
		c, err := devcluster.Start(t.Context(), options)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Stop() })
		return c
	}
	cluster := start()
	operator := clienttest.Connect(t, cluster.Config)
	in := func(namespace string) *client.Client {
		config := cluster.Config
		config.Namespace = namespace
		return clienttest.Connect(t, config)
	}
	must := func(c *client.Client, verb, path string, input any) []byte {
		out, err := c.Call(t.Context(), verb, path, input)
		if err != nil {
			t.Fatal(verb, path, err)
		}
		return out
	}
	must(operator, "write", "sys/namespaces/stays", nil)
	must(operator, "write", "sys/namespaces/goes", nil)
	must(in("goes"), "write", "sys/namespaces/inner", nil)
	for _, name := range []string{"stays", "goes", "goes/inner"} {
		c := in(name)
		must(c, "write", "sys/mounts/secret", map[string]string{"type": "kv-v2"})
		if _, err := c.KV("secret").Put(t.Context(), "app", client.Bytes([]byte("the secret of "+name+"!"))); err != nil {
			t.Fatal(err)
		}
	}
	if err := cluster.Stop(); err != nil {
		t.Fatal(err)
	}
	keys := rob(t, cluster, cluster.Config.Cluster)["n1"].keys
	cluster = start()
	receipt := must(operator, "delete", "sys/namespaces/goes", nil)
	s, err := client.VerifyReceipt(receipt, cluster.Config.CA)
	if err != nil || s.GetNamespace() != "goes" {
		t.Fatalf("the receipt says %v, %v", s, err)
	}
	if _, err := client.VerifyReceipt(bytes.Replace(receipt, []byte(`"statement":"C`), []byte(`"statement":"D`), 1), cluster.Config.CA); err == nil {
		t.Fatal("an altered receipt is taken")
	}
	log.forgotten(t)
	if err := cluster.Stop(); err != nil {
		t.Fatal(err)
	}
	for _, node := range []string{"n1", "n2", "n3"} {
		if key := keys[s.GetNamespaceId()]; len(key) == 0 || on(t, filepath.Join(cluster.Dir, node), key) {
			t.Errorf("%s: the destroyed key is still in a file, or never was in any", node)
		}
	}
	for node, th := range rob(t, cluster, s.GetCluster()) {
		if !th.has("the secret of stays!") {
			t.Errorf("%s: the thief does not even find what is still there", node)
		}
		for _, name := range []string{"goes", "goes/inner"} {
			if th.has("the secret of " + name + "!") {
				t.Errorf("%s: the secret of the deleted namespace %s can be opened", node, name)
			}
		}
	}
}

// on reports whether bytes are in any file of a folder, wherever they are in it.
func on(t *testing.T, dir string, text []byte) (found bool) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.Type().IsRegular() {
			return err
		}
		b, err := os.ReadFile(path)
		found = found || bytes.Contains(b, text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// rob gives the disk of each node of a cluster that does not run to a thief who has the shares.
func rob(t *testing.T, cluster *devcluster.Cluster, id string) map[string]*thief {
	thieves := map[string]*thief{}
	for _, node := range []string{"n1", "n2", "n3"} {
		logs, err := filepath.Glob(filepath.Join(cluster.Dir, node, "*", "raft.db"))
		if err != nil || len(logs) != 1 {
			t.Fatal("the log is not where it was", logs, err)
		}
		thieves[node] = steal(t, filepath.Dir(logs[0]))
		thieves[node].unlock(id, cluster.Shares)
	}
	return thieves
}

// journal is what the nodes log.
type journal struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (j *journal) Write(b []byte) (int, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.text.Write(b)
}

func (j *journal) count(text string) int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return bytes.Count(j.text.Bytes(), []byte(text))
}

// forgotten waits until all nodes have rid their disks of keys.
func (j *journal) forgotten(t *testing.T) {
	testwait.Eventually(t, func() error {
		if n := j.count("destroyed keys were erased from disk"); n < 3 {
			return fmt.Errorf("%d of 3 nodes have rid their disks of the keys", n)
		}
		return nil
	})
}
