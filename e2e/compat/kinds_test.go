//go:build accept && linux

package compat

import (
	"bytes"
	"encoding/json"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// declaredKinds asks the source of the release for the patterns of its records. Their owners are
// "core", the types of engines, and the types of auth methods after "auth/".
func (r release) declaredKinds(t testing.TB) (patterns map[string][]string) {
	out, err := exec.Command(harness.Program(t, r.commit, "testdata/kinds.go")).Output()
	if err == nil {
		err = json.Unmarshal(out, &patterns)
	}
	if err != nil {
		t.Fatal(err)
	}
	return patterns
}

// checkKinds fails unless the node has a mount of each type and a record of each kind that the
// release declares, except for those in absent.tsv.
func (f *fixture) checkKinds(r release, s *site) {
	s.Helper()
	if !r.systems { // earlier releases declare none
		return
	}
	if len(f.Kinds["core"]) == 0 {
		s.Fatal("the fixture lacks the declarations of the release")
	}
	absent := map[string]bool{}
	for _, row := range readLines(s, r.file("absent.tsv")) {
		parts := strings.Split(row, "\t")
		if len(parts) != 3 {
			s.Fatalf("absent.tsv: a line has an owner, patterns and a reason, not %q", row)
		}
		for _, pattern := range strings.Fields(parts[1]) {
			absent[parts[0]+" "+pattern] = true
		}
	}
	s.play([]string{"? $ conclave operator snapshot save kinds.snapshot"}) // a node that has moved first renews its certificate
	stored := storedPaths(s, filepath.Join(s.cluster.Home(), "kinds.snapshot"), f.Shares)
	for _, owner := range slices.Sorted(maps.Keys(f.Kinds)) {
		if stored[owner] == nil {
			s.Errorf("the fixture has no records of %s; add a mount to %s", owner, r.file("contents.txt"))
			continue
		}
		kinds := engine.Declare(engine.RestoreNever, f.Kinds[owner]...)
		for i, k := range kinds {
			name := owner + " " + strings.Replace(k.Pattern, engine.Private, "~", 1)
			if !slices.ContainsFunc(stored[owner], func(path string) bool { return kinds.Of(path) == &kinds[i] }) {
				if !absent[name] {
					s.Errorf("the fixture has no record of the kind %q; add one to %s", name, r.file("contents.txt"))
				}
				delete(absent, name)
			}
		}
	}
	for name := range absent {
		s.Errorf("%q is stored or not declared; remove it from %s", name, r.file("absent.tsv"))
	}
}

// storedPaths returns the paths of the records in the root namespace of a snapshot, by owner.
func storedPaths(t testing.TB, file string, shares []string) map[string][]string {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	archive, err := os.ReadFile(file)
	check(err)
	encrypted := map[fsm.Name][]byte{}
	summary, err := snapfile.Scan(bytes.NewReader(archive), func(name fsm.Name, value []byte) error {
		if state.NamespaceOf(value) == "" {
			encrypted[fsm.Name(strings.Clone(string(name)))] = bytes.Clone(value)
		}
		return nil
	})
	check(err)
	ring, err := summary.Unlock([][]byte{[]byte(shares[0]), []byte(shares[1]), []byte(shares[2])})
	check(err)
	defer ring.Wipe()
	cipher, table, byID := state.NewCipher(ring, "", nil), new(peerv1.MountTable), map[string][]string{}
	for name, value := range encrypted {
		path, record, err := cipher.Decrypt(nil, name, value)
		check(err)
		if path == mount.TablePath {
			check(proto.Unmarshal(record.Value, table))
		}
		id, rest, _ := strings.Cut(path, "/")
		if id == "core" {
			rest = path
		}
		byID[id] = append(byID[id], rest)
	}
	paths := map[string][]string{"core": byID["core"]}
	for _, e := range table.Entries {
		owner := e.Mount.Type
		if strings.HasPrefix(e.Mount.Path, mount.Auth) {
			owner = mount.Auth + owner
		}
		paths[owner] = append(paths[owner], byID[e.Id]...)
	}
	return paths
}
