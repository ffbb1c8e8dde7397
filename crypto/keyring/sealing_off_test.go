//go:build faults || lint

package keyring

import (
	"bytes"
	"testing"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// Without sealing a disk shows everything, so a leak scan that finds nothing then is blind.
func TestSealingOff(t *testing.T) {
	n := New("c1").Namespace("x")
	inject.Set("sealing")
	defer inject.Set()
	name, other := n.Name("secret/data/a/long/way/to/canary-path"), n.Name("secret/data/b/long/way/to/canary-path")
	sealed := n.Seal(name[:], []byte("canary-value"))
	if !bytes.Contains(name[:], []byte("canary-path")) || !bytes.Contains(sealed, []byte("canary-value")) {
		t.Errorf("name %q and value %q hide what they hold", name, sealed)
	}
	if name == other {
		t.Error("two paths with one name")
	}
	mustOpen(t, n, name[:], sealed, "canary-value")
	inject.Set()
	mustRefuse(t, "clear text while sealing is on", n, name[:], sealed)
}
