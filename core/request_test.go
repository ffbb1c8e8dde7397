package core_test

import (
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestConcurrentWritersOfOneSecret(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	const writers = 32
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			if _, err := s.Do(s.Request(engine.Write, "secret/data/app", scenario.Put("app", "v"))); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	out := s.Must(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"}).(*conclavev1.GetResponse)
	if out.Version.Version != writers {
		t.Fatalf("%d writes made %d versions", writers, out.Version.Version)
	}
}

func TestPaths(t *testing.T) {
	t.Parallel()
	for path, ok := range map[string]bool{
		"secret/data/app": true, "secret/data/ä b": true, "secret/data/a.b-c_d": true,
		"": false, "/a": false, "a/": false, "a//b": false, "a/./b": false, "a/../b": false, "a/%2e%2e/b": true, "a/b\x00": false,
		"a/\xff": false, "a/ b": true, "a/b ": true, "a\\b": true, "a/\u200bb": false, "a/\nb": false,
	} {
		if err := engine.CheckPath(path); (err == nil) != ok {
			t.Errorf("%q: %v", path, err)
		}
	}
}

func TestPanicIsOneFailedRequest(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	// A message without its value is what no edge would send.
	r := s.Request(engine.Write, "secret/data/app", (*conclavev1.PutRequest)(nil))
	if _, err := s.Do(r); err == nil {
		t.Fatal("a nil message is accepted")
	}
	s.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
}

// A watch that cannot be resumed is refused, not begun and then ended.
func TestWatchFromAnotherEpoch(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	w := &core.Watch{
		Request: s.Request(engine.Read, "secret/metadata/app", &conclavev1.WatchRequest{Path: "app"}), After: &engine.Revision{Epoch: 7},
	}
	err := s.Core.Watch(t.Context(), w, func(c *core.Change) error {
		t.Errorf("the watch has begun with %+v", c)
		return nil
	})
	if !fault.Is(err, fault.OutOfRange) {
		t.Error(err)
	}
}
