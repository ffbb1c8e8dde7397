//go:build linux

package clienttest_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestDialOptionsReachACluster(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	byToken := client.Config{Addresses: cluster.Config.Addresses, CA: cluster.Config.CA, Token: cluster.RootToken}
	for name, config := range map[string]client.Config{"certificate": cluster.Config, "token": byToken} {
		conn, err := dial(config)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		if _, err := conclavev1.NewSysClient(conn).ListMounts(t.Context(), new(conclavev1.ListMountsRequest)); err != nil {
			t.Errorf("with a %s: %v", name, err)
		}
	}
}
