package vaulthttp_test

import (
	"crypto/rand"
	"encoding/hex"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// Only the leader accepted a restore, so it failed behind a load balancer two times in three.
func TestAnyNodeAcceptsARestore(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 3)
	u := newUser(t, c, c.RootToken)
	value := make([]byte, 400<<10) // two such secrets need more than one part of the relay
	_, _ = rand.Read(value)
	for _, name := range []string{"a", "b"} {
		u.do("POST", "secret/data/"+name, `{"data": {"v": "`+hex.EncodeToString(value)+`"}}`)
	}
	_, file := u.send("GET", "sys/storage/raft/snapshot", nil)
	for i, address := range c.Config.Addresses {
		restored := func(api string) {
			if status, _ := u.do("GET", "secret/metadata/a", ""); status != 200 {
				t.Errorf("after a restore by %s at %s the secret has the status %d", api, address, status)
			}
		}
		node := *u
		node.nodes = u.nodes[i : i+1]
		stranger := node
		stranger.token = ""
		if status, text := stranger.send("POST", "sys/storage/raft/snapshot", file[:100]); status != 403 {
			t.Errorf("without a token at %s: %d %s", address, status, text)
		}
		u.do("DELETE", "secret/metadata/a", "")
		if status, text := node.send("POST", "sys/storage/raft/snapshot", file); status != 204 {
			t.Fatalf("at %s: %d %s", address, status, text)
		}
		restored("HTTP")

		u.do("DELETE", "secret/metadata/a", "")
		config := c.Config
		config.Addresses = []string{address}
		stream, err := clienttest.Connect(t, config).Sys().RestoreSnapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for part := range slices.Chunk(file, 256<<10) {
			_ = stream.Send(&conclavev1.RestoreSnapshotRequest{Secret: "secret/a", Data: part}) // the response has the error
		}
		if out, err := stream.CloseAndRecv(); err != nil || out.Missing != 1 {
			t.Fatalf("at %s: %v, %v", address, out, err)
		}
		restored("gRPC")
	}
}
