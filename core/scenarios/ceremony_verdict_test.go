package scenarios_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/phrase"
)

// Every share that a route did not take got the same advice, which was to destroy it.
func TestVerdictsOfAnUnconfirmedRekey(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	share := string(rekeyUnverified(s, s.Init.Shares)[1])
	for _, holder := range []struct{ name, share, verdict string }{
		{"new", share, "key share 2 of generation 2 is active: keep it"},
		{"old", string(s.Init.Shares[0]), "keep it, because it can authorize another rekey"},
		{"mistyped", share[:len(share)-1], "share"},
	} {
		for _, path := range []string{"sys/rekey/verify", "sys/rekey/update", "sys/generate-root/update"} {
			_, err := s.Do(s.Request(engine.Write, path, &conclavev1.CeremonyShare{Key: holder.share, Nonce: "other"}))
			if text := fmt.Sprint(err); !strings.Contains(text, holder.verdict) || strings.Contains(text, "destroy") {
				t.Errorf("the %s share at %s: %v", holder.name, path, err)
			}
		}
	}
}

// A ceremony can complete between the status that a command reads and its cancellation.
func TestCancelWarnsOnlyWithoutACeremony(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for path, input := range map[string]string{"sys/rekey/init": `{"require_verification": true}`, "sys/generate-root/attempt": "{}"} {
		s.JSON(engine.Write, path, input)
		for _, want := range [][]string{nil, {phrase.NothingToCancel}} {
			results, _, err := s.Core.Do(t.Context(), s.Request(engine.Delete, path, new(conclavev1.Nothing)))
			if err != nil || !slices.Equal(results[0].Warnings, want) {
				t.Errorf("%s: %v, %v; want the warnings %q", path, results, err, want)
			}
		}
	}
}
