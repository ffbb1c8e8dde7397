//go:build linux

package agent

import (
	"context"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// An identity may have 128 watches at a node. The next instance of a service did not start.
func TestMoreInstancesThanWatches(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	cluster := clienttest.Connect(t, config)
	kv := cluster.KV("secret")
	if _, err := kv.Put(t.Context(), "app", client.Object(map[string]string{"user": "app"})); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var watches sync.WaitGroup
	defer watches.Wait()
	defer cancel()
	full := make(chan error, 129) // more than one watch can be rejected
	for range 129 {
		watches.Go(func() {
			for _, err := range kv.Watch(ctx, "app", client.WatchOptions{Existing: true, Values: true}) {
				if err != nil && ctx.Err() == nil {
					full <- err
				}
			}
		})
	}
	if err := <-full; client.FromError(err).Reason != client.ErrExhausted {
		t.Fatal(err)
	}
	code, err := Run(t.Context(), cluster, Options{
		Paths: []string{"secret/app"}, Program: "sh", Args: []string{"-c", `test "$USER" = app`}, Environment: os.Environ(),
		Grace: time.Second, Ready: func() {}, Log: t.Logf,
	})
	if code != 0 || err != nil {
		t.Errorf("the program ends with %d: %v", code, err)
	}
}
