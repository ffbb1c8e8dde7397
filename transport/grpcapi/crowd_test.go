package grpcapi_test

import (
	"crypto/tls"
	"sync"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

// Callers with tokens share the room of those without a certificate. Whoever has to give way hears
// that it helps to try again.
func TestCrowdWithTokens(t *testing.T) {
	t.Parallel()
	c := clienttest.Start(t, 1)
	var group sync.WaitGroup
	for range 4 {
		conn, err := grpc.NewClient(c.Config.Addresses[0], grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS13})))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		for range 100 {
			group.Go(func() {
				ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+c.RootToken)
				for range 30 {
					_, err := conclavev1.NewKVClient(conn).List(ctx, new(conclavev1.ListRequest))
					// Who gives way while gRPC still reads hears it from gRPC itself, and not from
					// us. Clients take that for Unavailable, too.
					bare := status.Code(err) == codes.Canceled && len(status.Convert(err).Details()) == 0
					if code := status.Code(err); code != codes.OK && code != codes.Unavailable && !bare {
						t.Errorf("a call in a crowd: %v", err)
						return
					}
				}
			})
		}
	}
	group.Wait()
}
