package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"

	"google.golang.org/grpc/codes"

	"github.com/conclave-secrets/conclave/client"
)

func TestErrorsHaveTypes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.NotFound, "not_found", "there is no secret at app/db: write it with put")
		})
		_, err := cluster.client(client.Config{}, node).KV("").Get(t.Context(), "app/db")
		if !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrDenied) {
			t.Errorf("got %v", err)
		}
		if !strings.Contains(err.Error(), "write it with put") || len(node.seen()) != 1 {
			t.Errorf("got %v after %d calls", err, len(node.seen()))
		}
	})
}

func TestClosedClientSaysSo(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		c := cluster.client(client.Config{}, cluster.node(nil))
		if err := errors.Join(c.Close(), c.Close()); err != nil {
			t.Fatal(err)
		}
		if _, err := c.KV("").Get(t.Context(), "a"); !errors.Is(err, client.ErrCanceled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestNewReportsAllProblems(t *testing.T) {
	t.Parallel()
	_, err := client.New(client.Config{Addresses: []string{"a:b:c"}, CA: []byte("x"), Key: []byte("k")})
	for _, want := range []string{"CA", "a:b:c", "does not match its key"} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q is missing in: %v", want, err)
		}
	}
}
