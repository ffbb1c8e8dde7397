//go:build linux

package clienttest_test

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestSSHPasswordIsValidOnce(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	operator := clienttest.Connect(t, cluster.Config)
	var hosts []*client.Client // without an identity
	for _, address := range cluster.Config.Addresses {
		hosts = append(hosts, clienttest.Connect(t, client.Config{Addresses: []string{address}, CA: cluster.Config.CA}))
	}
	call(t, operator, "write", "sys/mounts/ssh", fields{"type": "ssh"})
	call(t, operator, "write", "ssh/roles/r", fields{"key_type": "otp", "default_user": "ada", "cidr_list": "10.0.0.0/8", "owner": "ops"})
	generate := func() *client.Lease {
		lease, err := operator.Lease(t.Context(), "write", "ssh/creds/r", fields{"ip": "10.1.2.3"})
		if err != nil {
			t.Fatal(err)
		}
		return lease
	}
	accepted := func(lease *client.Lease) int32 {
		var n atomic.Int32
		var wg sync.WaitGroup
		for i := range 24 {
			wg.Go(func() {
				if _, err := hosts[i%len(hosts)].Call(t.Context(), "write", "ssh/verify", fields{"otp": dotenv.Fields(lease.Data)["key"]}); err == nil {
					n.Add(1)
				} else if !errors.Is(err, client.ErrNotFound) {
					t.Error(err)
				}
			})
		}
		wg.Wait()
		return n.Load()
	}

	revoked := generate()
	testwait.Eventually(t, func() error {
		all, err := operator.Inventory(t.Context(), &conclavev1.InventoryRequest{Kind: "ssh-otp", Owner: "ops"})
		if err == nil && len(all.Credentials) != 1 {
			err = fmt.Errorf("the inventory has %v", all)
		}
		return err
	})
	call(t, operator, "write", "sys/leases/revoke", fields{"lease_id": revoked.ID, "sync": true})
	if n := accepted(revoked); n != 0 {
		t.Errorf("a revoked password is accepted %d times", n)
	}
	if n := accepted(generate()); n != 1 {
		t.Errorf("a password is accepted %d times", n)
	}
}
