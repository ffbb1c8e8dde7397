package scenarios_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestMountIsGoneWithItsSecrets(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		mount := &conclavev1.Mount{Path: "team/api", Type: "kv"}
		s.Must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
		s.Must(engine.Write, "team/api/data/k", scenario.Put("k", "v"))
		s.Must(engine.Delete, "sys/mounts/team/api", &conclavev1.DisableMountRequest{Path: "team/api"})
		read := func() error {
			_, err := s.Do(s.Request(engine.Read, "team/api/data/k", &conclavev1.GetRequest{Path: "k"}))
			return err
		}
		if err := read(); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a removed mount answers: %v", err)
		}
		s.Must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
		if err := read(); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a new mount shows what the old one held: %v", err)
		}
		defer s.RunJobs()()
		testwait.Eventually(t, func() error {
			v, ok := state.From(s.Node.FSM.State())
			if !ok {
				return errors.New("sealed")
			}
			for path := range v.Scan("", "") {
				if !strings.HasPrefix(path, "core/") {
					return fmt.Errorf("%s remains", path)
				}
			}
			return nil
		})
	})
}
