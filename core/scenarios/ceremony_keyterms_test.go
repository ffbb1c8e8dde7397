package scenarios_test

import (
	"fmt"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Records that are sealed anew keep their revisions: by them tokens count as older than an order to
// end them, and watchers would hear of changes that are none.
func TestNewKeyTerm(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		team := s.NewNamespace("team")
		for i := range 700 {
			s.Must(engine.Write, fmt.Sprintf("secret/data/app%d", i), scenario.Put(fmt.Sprintf("app%d", i), "v"))
		}
		token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}})
		before := map[string]uint64{}
		v, _ := state.From(s.Node.FSM.State())
		for in := range v.Namespaces() {
			for path := range in.Scan("", "") {
				before[in.Namespace()+" "+path] = in.RevisionOf(path)
			}
		}
		s.Op(engine.Write, "sys/rotate", "")
		if got := s.Op(engine.Read, "sys/key-status", ""); got["term"] != 2.0 || got["records_outdated"].(float64) < 700 {
			t.Errorf("after the rotation: %v", got)
		}
		stop := s.RunJobs()
		defer stop()
		testwait.Eventually(t, func() error {
			if got := s.Op(engine.Read, "sys/key-status", ""); got["records_outdated"] != 0.0 {
				return fmt.Errorf("records lag behind: %v", got)
			}
			return nil
		})
		v, _ = state.From(s.Node.FSM.State())
		for in := range v.Namespaces() {
			for path := range in.Scan("", "") {
				if was := before[in.Namespace()+" "+path]; was != 0 && in.RevisionOf(path) != was && path != "core/key-term" {
					t.Errorf("%s has revision %d, and had %d", path, in.RevisionOf(path), was)
				}
			}
		}
		if v, err := s.Get("app699"); v != "v" || err != nil {
			t.Errorf("a secret is %q, %v", v, err)
		}
		s.By(token.Token).ExpectTokens(true, token.Token)
		team.ExpectValue("of team")
	})
}
