//go:build linux

package grpcapi_test

import (
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestOnlyAuthenticatedCallersWhoAskGetTheNodes(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 2)
	all := strings.Join(cluster.Config.Addresses, ",")
	for _, address := range cluster.Config.Addresses { // one of them forwards writes
		for name, tt := range map[string]struct {
			token string
			asks  bool
			want  string
		}{
			"token":         {cluster.RootToken, true, all},
			"not asking":    {cluster.RootToken, false, ""},
			"anonymous":     {"", true, ""},
			"invalid token": {"invalid", true, ""},
		} {
			config := cluster.Config.WithoutIdentity()
			config.Addresses, config.Token = []string{address}, tt.token
			c, ctx := clienttest.Connect(t, config), t.Context()
			if tt.asks {
				ctx = metadata.AppendToOutgoingContext(ctx, "conclave-list-nodes", "true")
			}
			var status, read, write, watch metadata.MD
			kv := conclavev1.NewKVClient(c.Conn())
			if _, err := c.Sys().Status(ctx, new(conclavev1.StatusRequest), grpc.Header(&status)); err != nil {
				t.Fatal(err)
			}
			_, _ = kv.Get(ctx, &conclavev1.GetRequest{Path: "absent"}, grpc.Header(&read))
			_, _ = c.Sys().DisableMount(ctx, &conclavev1.DisableMountRequest{Path: "absent"}, grpc.Header(&write))
			if stream, err := kv.Watch(ctx, &conclavev1.WatchRequest{Path: "absent"}); err == nil {
				watch, _ = stream.Header()
			}
			for request, header := range map[string]metadata.MD{"status": status, "read": read, "write": write, "watch": watch} {
				if got := strings.Join(header["conclave-nodes"], ","); got != tt.want {
					t.Errorf("%s, %s at %s: got %q, want %q", name, request, address, got, tt.want)
				}
			}
		}
	}
}
