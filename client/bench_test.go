package client_test

import (
	"context"
	"crypto/tls"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// BenchmarkGet measures what the SDK adds to gRPC. Both sides run in this process.
func BenchmarkGet(b *testing.B) {
	cluster := newLoopbackCluster(b)
	answer := object(1, `{"password":"hunter2"}`)
	node := cluster.node(func(context.Context, call) (any, error) { return answer, nil })
	node.forget = true
	b.Run("grpc", func(b *testing.B) {
		conn, err := grpc.NewClient("passthrough:///"+node.address, grpc.WithTransportCredentials(credentials.NewTLS(&tls.Config{InsecureSkipVerify: true})))
		if err != nil {
			b.Fatal(err)
		}
		defer conn.Close()
		kv := conclavev1.NewKVClient(conn)
		b.ReportAllocs()
		for b.Loop() {
			if _, err := kv.Get(b.Context(), &conclavev1.GetRequest{Mount: "secret", Path: "app/db"}); err != nil {
				b.Fatal(err)
			}
		}
	})
	kv := cluster.client(client.Config{}, node).KV("secret")
	b.Run("sdk-get", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			if _, err := kv.Get(b.Context(), "app/db"); err != nil {
				b.Fatal(err)
			}
		}
	})
}
