//go:build linux

package agent

import (
	"context"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/dbtest"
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

// Somebody revoked the lease of a running program. It went on without an account until two thirds
// of the TTL had passed, because only a renewal noticed.
func TestRevokedLeaseIsReplaced(t *testing.T) {
	t.Parallel()
	server := dbtest.PostgreSQL(t)
	cluster := clienttest.Connect(t, clienttest.Start(t, 1).Config)
	call := func(verb, path string, input any) {
		t.Helper()
		if _, err := cluster.Call(t.Context(), verb, path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	call("write", "sys/mounts/database", map[string]string{"type": "database"})
	call("write", "database/config/shop", map[string]string{
		"plugin_name": "postgresql", "allowed_roles": "*", "username": server.User, "password": server.Password,
		"connection_url": fmt.Sprintf("postgresql://{{username}}:{{password}}@%s/postgres", server.Address()),
	})
	call("write", "database/roles/ro", map[string]string{
		"db_name": "shop", "default_ttl": "1h", "creation_statements": `CREATE ROLE "{{name}}" LOGIN PASSWORD '{{password}}'`,
	})
	lease, err := cluster.Lease(t.Context(), "read", "database/creds/ro", nil)
	if err != nil {
		t.Fatal(err)
	}
	call("write", "sys/leases/revoke", map[string]string{"lease_id": lease.ID})
	f := &follower{agent: &agent{Options: Options{Log: t.Logf}, cluster: cluster}, path: "database/creds/ro"}
	f.hold(t.Context(), lease, time.Millisecond)
	if err := lease.Err(); err != nil {
		t.Errorf("the follower has waited for the renewal: %v", err)
	}
}
