package reach

import (
	"os"
	"strings"
	"testing"
)

func TestTheTableNamesEachSupplier(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("records.tsv")
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range suppliers {
		if !strings.Contains(string(text), "\n"+s.prefix+"*\trows\n") {
			t.Errorf("records.tsv lacks the decision \"rows\" for %s*", s.prefix)
		}
	}
	if n := strings.Count(string(text), "\trows\n"); n != len(suppliers) {
		t.Errorf("records.tsv has %d kinds with rows, and there are %d suppliers", n, len(suppliers))
	}
}
