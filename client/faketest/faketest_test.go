package faketest_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/faketest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestWhatTheFakeLacksIsNamed(t *testing.T) {
	t.Parallel()
	c := faketest.New(t)
	if err := c.Login(t.Context(), "auth/approle/login", map[string]string{"role_id": "any"}); err != nil {
		t.Fatal(err)
	}
	if _, err := c.Call(t.Context(), "read", "database/creds/app", nil); !errors.Is(err, client.ErrUnimplemented) {
		t.Errorf("a call for credentials: %v", err)
	}
}

func TestLatest(t *testing.T) {
	t.Parallel()
	c := faketest.New(t)
	kv, ctx := c.KV(""), t.Context()
	if _, err := kv.Latest(ctx, "db"); !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("a secret that does not exist: %v", err)
	}
	put := func(value string) error {
		_, err := kv.Put(ctx, "db", client.Bytes([]byte(value)))
		return err
	}
	if err := put("one"); err != nil {
		t.Fatal(err)
	}
	latest, err := kv.Latest(ctx, "db")
	if err != nil {
		t.Fatal(err)
	}
	defer latest.Close()
	after := func(change error, value string, reason error) {
		t.Helper()
		if change != nil {
			t.Fatal(change)
		}
		testwait.Eventually(t, func() error {
			if s, err := latest.Get(); !errors.Is(err, reason) || err == nil && string(s.Bytes()) != value {
				return fmt.Errorf("it holds %v, %v", s, err)
			}
			return nil
		})
	}
	after(nil, "one", nil)
	after(put("two"), "two", nil)
	after(kv.Delete(ctx, "db"), "", client.ErrNotFound)
	after(kv.Undelete(ctx, "db"), "two", nil)
	after(errors.Join(kv.Purge(ctx, "db"), put("anew")), "anew", nil) // version 1 after version 2
	after(c.Close(), "", client.ErrCanceled)                          // a watch went on for ever
}
