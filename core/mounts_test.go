package core_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func TestMountIsGoneWithItsSecrets(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		mount := &conclavev1.Mount{Path: "team/api", Type: "kv"}
		s.must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
		s.must(engine.Write, "team/api/data/k", put("k", "v"))
		s.must(engine.Delete, "sys/mounts/team/api", &conclavev1.DisableMountRequest{Path: "team/api"})
		read := func() error {
			_, err := s.do(s.request(engine.Read, "team/api/data/k", &conclavev1.GetRequest{Path: "k"}))
			return err
		}
		if err := read(); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a removed mount answers: %v", err)
		}
		s.must(engine.Write, "sys/mounts/team/api", &conclavev1.EnableMountRequest{Mount: mount})
		if err := read(); !fault.Is(err, fault.NotFound) {
			t.Fatalf("a new mount shows what the old one held: %v", err)
		}
		defer s.runJobs()()
		testwait.Eventually(t, func() error {
			v, ok := state.From(s.node.fsm.State())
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
