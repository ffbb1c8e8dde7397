package main

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/faketest"
)

func TestServe(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c := faketest.New(t)
	if err := login(ctx, c, "role", "secret"); err != nil {
		t.Fatal(err)
	}
	kv := c.KV("secret")
	if err := serve(ctx, kv, nil); !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("without settings: %v", err)
	}
	put := func(motto string) {
		if _, err := kv.Put(ctx, "app/settings", client.Object(map[string]string{"motto": motto})); err != nil {
			t.Fatal(err)
		}
	}
	put("one")
	var said []string
	err := serve(ctx, kv, func(line string) {
		switch said = append(said, line); line {
		case "watched one":
			put("two")
		case "watched two":
			cancel()
		}
	})
	if !slices.Equal(said, []string{"read one", "watched one", "watched two"}) {
		t.Errorf("it said %q and ended with %v", said, err)
	}
}
