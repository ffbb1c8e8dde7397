// Package stored shows tests which records a cluster has.
package stored

import (
	"bytes"
	"os"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/snapshot/snapfile"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// Paths returns the paths of the records in the root namespace of a snapshot, by owner.
func Paths(t testing.TB, file string, shares []string) map[string][]string {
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
