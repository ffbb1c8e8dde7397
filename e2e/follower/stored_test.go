package follower

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/keyring"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/seal"
)

// namespaceKeys returns the stored values that hold the keys of namespaces, by path. It opens an
// archive of the cluster with the cluster's own shares.
func (s *site) namespaceKeys() map[string][]byte {
	must := func(err error) {
		s.t.Helper()
		if err != nil && !errors.Is(err, io.EOF) {
			s.t.Fatal(err)
		}
	}
	var archive []byte
	parts, err := s.Sys().SaveSnapshot(s.t.Context(), new(conclavev1.SaveSnapshotRequest))
	for err == nil {
		part, failed := parts.Recv()
		archive, err = append(archive, part.GetData()...), failed
	}
	must(err)
	const header = len("conclave archive") + 2 + 8
	f := fsm.New(fsm.Options{})
	must(f.Restore(io.NopCloser(bytes.NewReader(archive[header : len(archive)-sha256.Size]))))
	open := func(path string) []byte { r, _ := f.State().Get(fsm.Open(path)); return r.Value }
	params, err := seal.ParseParams(open(state.OpenParams))
	must(err)
	var root *secret.Bytes
	for i, shares := 0, seal.NewCeremony(state.Cluster(f.State()), params); root == nil; i++ {
		_, root, err = shares.Add(secret.Copy([]byte(s.shares[i])))
		must(err)
	}
	ring, err := keyring.Unwrap(root, state.Cluster(f.State()), open(state.OpenKeyring))
	must(err)
	must(f.SetDeriver(state.NewDeriver(ring, new(state.Feed), func(string, []byte) {})))
	v, _ := state.From(f.State())
	values := map[string][]byte{}
	for name, r := range f.State().Scan("s") {
		if at, ok := v.Locate(name, r.Value); ok && strings.HasPrefix(at.Path, state.KeysPrefix) {
			values[at.Path] = r.Value
		}
	}
	return values
}
