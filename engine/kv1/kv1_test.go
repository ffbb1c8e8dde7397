package kv1_test

import (
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/enginetest"
	"github.com/conclave-secrets/conclave/engine/kv1"
)

func TestConformance(t *testing.T) {
	t.Parallel()
	enginetest.Run(t, kv1.Engine(), enginetest.Example{
		Verb: engine.Write, Path: "app/db", Input: &conclavev1.Json{Object: []byte(`{"password":"` + enginetest.Canary + `"}`)},
	})
}

func TestHowLongReadersMayWait(t *testing.T) {
	t.Parallel()
	m := enginetest.New(kv1.Engine())
	for object, want := range map[string]uint64{
		`{"a": 1}`: 2764800, `{"ttl": "1h"}`: 3600, `{"ttl": 90}`: 90, `{"ttl": "90"}`: 90, `{"lease": "2m"}`: 120, `{"ttl": "soon"}`: 2764800, `{"ttl": -1}`: 2764800,
	} {
		enginetest.Call[*conclavev1.Kv1Empty](t, m, engine.Write, "a", &conclavev1.Json{Object: []byte(object)})
		if out := enginetest.Call[*conclavev1.Kv1Object](t, m, engine.Read, "a", new(conclavev1.Kv1ReadRequest)); out.LeaseDuration != want || string(out.Object) != object {
			t.Errorf("%s reads as %v, want %d", object, out, want)
		}
	}
}

// Vault Agent read a secret again only after 32 days, whatever the mount's default TTL was.
func TestReadersGetTheTTLOfTheMount(t *testing.T) {
	t.Parallel()
	m := enginetest.New(kv1.Engine())
	m.Options.DefaultTTL = time.Minute
	enginetest.Call[*conclavev1.Kv1Empty](t, m, engine.Write, "a", &conclavev1.Json{Object: []byte(`{"a": 1}`)})
	if out := enginetest.Call[*conclavev1.Kv1Object](t, m, engine.Read, "a", new(conclavev1.Kv1ReadRequest)); out.LeaseDuration != 60 {
		t.Errorf("lease_duration is %d", out.LeaseDuration)
	}
}
