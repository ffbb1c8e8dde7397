//go:build linux

package clienttest_test

import (
	"fmt"
	"testing"

	healthv1 "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// The SDK keeps waiting for a slow request as long as the node passes this check.
func TestNodeConfirmsItsQuorum(t *testing.T) {
	t.Parallel()
	health := healthv1.NewHealthClient(clienttest.New(t).Conn())
	testwait.Eventually(t, func() error {
		r, err := health.Check(t.Context(), &healthv1.HealthCheckRequest{Service: "conclave.quorum"})
		if err == nil && r.Status != healthv1.HealthCheckResponse_SERVING {
			err = fmt.Errorf("the status is %v", r.Status)
		}
		return err
	})
}
