package destinationtest

import (
	"crypto/rand"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

// RunAccount runs the cases that are safe in a real account. They use new names that begin with
// "conclave-test-", and delete them.
func RunAccount(t *testing.T, kind *destination.Kind, settings *conclavev1.SyncDestination) {
	own, prefix, used := *kind, "conclave-test-"+rand.Text()[:8]+"-", map[string]bool{}
	own.Name = func(path string) string {
		name := kind.Name(prefix + strings.ReplaceAll(path, "/", "-"))
		used[name] = true
		return name
	}
	s := &suite{T: t, kind: &own, outside: &Store{Settings: settings}}
	s.outside.Get = func(name string) (string, bool) {
		if r := s.read(name); r != nil && r.Value != nil {
			return string(r.Value.Data), true
		}
		return "", false
	}
	s.open()
	defer func() {
		for name := range used {
			s.delete(name)
		}
	}()
	s.values()
	s.deletion()
}
