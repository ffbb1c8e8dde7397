package lifecycle_test

import (
	"os"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest"
)

// A new kind of credential must not reach only some reports.
func TestEachRecordKindSuppliesRowsOrSaysWhyNot(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("reach/records.tsv")
	if err != nil {
		t.Fatal(err)
	}
	declared := map[string]string{}
	for line := range strings.Lines(string(text)) {
		if pattern, decision, found := strings.Cut(strings.TrimSpace(line), "\t"); found && !strings.HasPrefix(line, "#") {
			declared[pattern] = decision
		}
	}
	for _, kind := range coretest.New(t, coretest.Options{}).Core.Kinds() {
		decision, reason, _ := strings.Cut(declared[kind.Pattern], "\t")
		delete(declared, kind.Pattern)
		if isValid := map[string]bool{"rows": true, "none": reason != "", "own": reason != ""}[decision]; !isValid {
			t.Errorf("%s: add a supplier to reach/credentials.go and the decision \"rows\" to records.tsv, or say there why it grants nothing", kind.Pattern)
		}
	}
	for pattern := range declared {
		t.Errorf("records.tsv has %s, which no domain declares", pattern)
	}
}
