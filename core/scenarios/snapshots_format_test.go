package scenarios_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Archives of each format restore for ever. These were made by 'conclave operator snapshot save',
// and the shares open nothing else.
func TestArchivesOfEachFormatRestore(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"testdata/archive-1"} {
		archive, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		shares, err := os.ReadFile(name + ".shares")
		if err != nil {
			t.Fatal(err)
		}
		s := scenario.New(t).Unseal()
		out, err := s.Restore(archive, false, bytes.Fields(shares)...)
		if err != nil || len(out.Left) != 0 {
			t.Fatalf("%s: %v, %v", name, out, fault.Detail(err))
		}
		if got, err := s.Get("app/db"); got != "two" || err != nil {
			t.Errorf("%s: a secret is %q, %v", name, got, err)
		}
	}
}
