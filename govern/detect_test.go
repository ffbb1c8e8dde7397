package govern_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

// detectionsOf waits for the node to read its log, and returns the events that were added to it.
func detectionsOf(s *scenario.Stage, seen *int) (found []string) {
	s.Helper()
	<-time.After(3 * time.Second)
	if _, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
		if rule, ok := strings.CutPrefix(r.Path, "sys/detections/"); ok {
			found = append(found, strings.TrimSpace(fmt.Sprint(rule, " ", r.Field("caller"), " ", r.Field("path"), " ", r.Field("in_namespace"))))
		}
		return nil
	}); err != nil {
		s.Fatal(err)
	}
	found, *seen = found[*seen:], len(found)
	slices.Sort(found)
	return found
}

func TestDetections(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, seen := scenario.New(t).Unseal(), 0
		s.Run()
		expect := func(when string, want ...string) {
			t.Helper()
			if got := detectionsOf(s, &seen); !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
		}
		team := s.NewNamespace("team")
		for _, in := range []*scenario.Stage{s, team} {
			in.Op(engine.Write, "secret/data/vault", `{"data": {"a": "b"}}`)
			in.Op(engine.Write, "secret/metadata/vault", `{"sensitivity": "High"}`)
		}
		s.Op(engine.Write, "secret/data/plain", `{"data": {"a": "b"}}`)
		s.Policy("app", `path "secret/*" { capabilities = ["read"] }`+"\n"+`path "team/secret/*" { capabilities = ["read"] }`)
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "app"}).Token
		app, root := s.By(token), s.By(s.Init.RootToken)
		deny := func(n int) {
			for range n {
				_, _ = s.As(token, engine.Read, "sys/mounts", "")
			}
		}
		app.Op(engine.Read, "secret/data/plain", "")
		app.Op(engine.Read, "secret/metadata/vault", "")
		deny(19)
		expect("ordinary requests")
		<-time.After(time.Minute)
		deny(19)
		expect("denials that are spread out")

		entries := s.Node.Index()
		deny(60)
		root.Op(engine.Read, "sys/mounts", "")
		root.Op(engine.Read, "sys/auth", "")
		expect("a burst and a root token", "denials app sys/mounts", "root_token root sys/mounts")
		if s.Node.Index() != entries {
			t.Error("a detection that no webhook wants has cost a Raft entry")
		}

		app.Op(engine.Read, "secret/data/vault", "")
		app.Op(engine.Read, "secret/data/vault", "")
		app.Op(engine.Read, "team/secret/data/vault", "")
		expect("first reads", "first_read app secret/data/vault", "first_read app secret/data/vault team")

		// A sealed node forgets, and reads its log again.
		s.Op(engine.Write, "sys/seal", "")
		s.AwaitSealed()
		s.Unseal()
		app.Op(engine.Read, "secret/data/vault", "")
		root.Op(engine.Read, "sys/mounts", "")
		expect("after an unseal")
	})
}
