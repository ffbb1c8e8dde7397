package core_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/engine"
)

// detections waits for the node to read its log, and returns the events that were added to it.
func (s *stage) detections(seen *int) (found []string) {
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
	inVirtualTime(t, func(t *testing.T) {
		s, seen := setUp(t).unseal(), 0
		s.Run()
		expect := func(when string, want ...string) {
			t.Helper()
			if got := s.detections(&seen); !slices.Equal(got, want) {
				t.Errorf("%s: got %q, want %q", when, got, want)
			}
		}
		team := s.tenant("team")
		for _, in := range []*stage{s, team} {
			in.op(engine.Write, "secret/data/vault", `{"data": {"a": "b"}}`)
			in.op(engine.Write, "secret/metadata/vault", `{"sensitivity": "High"}`)
		}
		s.op(engine.Write, "secret/data/plain", `{"data": {"a": "b"}}`)
		s.policy("app", `path "secret/*" { capabilities = ["read"] }`+"\n"+`path "team/secret/*" { capabilities = ["read"] }`)
		token := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: "app"}).Token
		app, root := s.by(token), s.by(s.Init.RootToken)
		deny := func(n int) {
			for range n {
				_, _ = s.as(token, engine.Read, "sys/mounts", "")
			}
		}
		app.op(engine.Read, "secret/data/plain", "")
		app.op(engine.Read, "secret/metadata/vault", "")
		deny(19)
		expect("ordinary requests")
		<-time.After(time.Minute)
		deny(19)
		expect("denials that are spread out")

		entries := s.Node.Index()
		deny(60)
		root.op(engine.Read, "sys/mounts", "")
		root.op(engine.Read, "sys/auth", "")
		expect("a burst and a root token", "denials app sys/mounts", "root_token root sys/mounts")
		if s.Node.Index() != entries {
			t.Error("a detection that no webhook wants has cost a Raft entry")
		}

		app.op(engine.Read, "secret/data/vault", "")
		app.op(engine.Read, "secret/data/vault", "")
		app.op(engine.Read, "team/secret/data/vault", "")
		expect("first reads", "first_read app secret/data/vault", "first_read app secret/data/vault team")

		// A sealed node forgets, and reads its log again.
		s.core.SealNode()
		s.unseal()
		app.op(engine.Read, "secret/data/vault", "")
		root.op(engine.Read, "sys/mounts", "")
		expect("after an unseal")
	})
}
