//go:build linux

package clienttest_test

import (
	"context"
	"errors"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
)

func TestEveryNodeAnswers(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 3)
	for i, address := range cluster.Config.Addresses {
		config := cluster.Config
		config.Addresses = []string{address}
		kv := clienttest.Connect(t, config).KV("secret")
		version, err := kv.Put(t.Context(), "app/db", client.Object(map[string]string{"user": "app", "at": address}))
		if err != nil || version.Number != uint32(i+1) {
			t.Fatalf("write %d at %s: version %d, %v", i+1, address, version.Number, err)
		}
		for _, other := range cluster.Config.Addresses {
			config.Addresses = []string{other}
			s, err := clienttest.Connect(t, config).KV("secret").Get(t.Context(), "app/db")
			if err != nil || s.Field("at") != address {
				t.Fatalf("%s does not read what %s wrote: %v, %v", other, address, s, err)
			}
		}
	}
}

func TestWatchTellsOfEachVersion(t *testing.T) {
	t.Parallel()
	kv := clienttest.New(t).KV("secret")
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	seen := 0
	for e, err := range kv.Watch(ctx, "app", client.WatchOptions{Folder: true, Values: true, Existing: true}) {
		switch {
		case err != nil:
			t.Fatal(err)
		case e.Kind == client.Listing:
			continue
		case e.Kind == client.Changed:
			if seen++; e.Path != "app/db" || e.Secret == nil || e.Secret.Version != uint32(seen) {
				t.Fatalf("event %d is %+v", seen, e)
			}
		}
		if seen == 3 {
			return
		}
		if _, err := kv.Put(ctx, "app/db", client.Bytes([]byte{byte(seen)})); err != nil {
			t.Fatal(err)
		}
	}
	t.Fatal("the watch has ended")
}

func TestErrorsHaveReasons(t *testing.T) {
	t.Parallel()
	kv := clienttest.New(t).KV("secret")
	if _, err := kv.Get(t.Context(), "missing"); !errors.Is(err, client.ErrNotFound) {
		t.Fatalf("got %v", err)
	}
}

// A batch of large secrets does not fit into one answer. Nodes built it all the same, whatever its
// size, and clients refused it.
func TestBatchesNeedNotFitIntoAnAnswer(t *testing.T) {
	t.Parallel()
	kv := clienttest.New(t).KV("")
	if _, err := kv.Put(t.Context(), "large", client.Bytes(make([]byte, 1<<20))); err != nil {
		t.Fatal(err)
	}
	paths := slices.Repeat([]string{"large"}, 70)
	paths[65] = "none"
	results, err := kv.BatchGet(t.Context(), paths...)
	if err != nil || len(results) != len(paths) {
		t.Fatalf("%d results, %v", len(results), err)
	}
	for i, r := range results {
		if found := r.Err == nil && len(r.Secret.Bytes()) == 1<<20; found != (i != 65) || !found && !errors.Is(r.Err, client.ErrNotFound) {
			t.Errorf("secret %d: %v", i, r.Err)
		}
	}
}
