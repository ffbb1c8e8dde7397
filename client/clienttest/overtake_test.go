//go:build linux

package clienttest_test

import (
	"errors"
	"testing"

	"google.golang.org/grpc/metadata"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// The leader must hear that a call overtakes another, whichever node gets it.
func TestOvertakenAttemptIsShutOutThroughEachNode(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 3).Config
	for i, address := range config.Addresses {
		one, name := config, string(rune('a'+i))
		one.Addresses = []string{address}
		kv := clienttest.Connect(t, one).KV("")
		first := client.WithIdempotencyKey(t.Context(), name)
		if err := kv.Delete(metadata.AppendToOutgoingContext(first, "conclave-overtakes", "true"), name); !errors.Is(err, client.ErrNotFound) {
			t.Fatal(err)
		}
		if _, err := kv.Put(t.Context(), name, client.Bytes([]byte("new"))); err != nil {
			t.Fatal(err)
		}
		if err := kv.Delete(first, name); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("at %s the late attempt is answered with %v", address, err)
		}
	}
}
