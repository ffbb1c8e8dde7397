package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestNotFoundNamesWhatIsMissing(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "sys/mounts/old/kv", &conclavev1.CallRequest{Input: []byte(`{"type": "kv", "options": {"version": "1"}}`)})
	for path, want := range map[string]string{
		"nomount/data/x":       `no secrets engine is mounted at "nomount/" (read nomount/data/x); run 'conclave mount list'`,
		"auth/none/role/x":     `no auth method is enabled at "auth/none/" (read auth/none/role/x); run 'conclave auth list'`,
		"auth/token/none":      `unsupported path auth/token/none: the mount "auth/token/" has no read endpoint there`,
		"secret/app":           "unsupported path secret/app: secrets of this mount are at secret/data/app; 'conclave kv' adds data/ automatically",
		"secret/data/a/nope":   "there is no secret at secret/a/nope",
		"secret/metadata/nope": "there is no secret at secret/nope",
		"old/kv/nope":          "there is no secret at old/kv/nope",
	} {
		if _, err := s.Do(s.Request(engine.Read, path, new(conclavev1.CallRequest))); !fault.Is(err, fault.NotFound) || err.Error() != want {
			t.Errorf("%s: %v, want %s", path, err, want)
		}
	}
	// Released SDKs detect a version 1 mount by this kind.
	if _, err := s.Do(s.Request(engine.Read, "old/kv/data/x", new(conclavev1.GetRequest))); !fault.Is(err, fault.Unimplemented) {
		t.Errorf("a versioned read of a version 1 mount: %v", err)
	}
}
