package collect

import (
	"testing"

	"github.com/conclave-secrets/conclave/audit/evidencepack"
)

// An item used to be met unless a check had found something.
func TestEachCriterionHasItsOwnResult(t *testing.T) {
	t.Parallel()
	it := new(Run).newItem(t.Context(), definition{})
	for i, c := range []struct {
		criterion
		want string
	}{
		{criterion{check: func(*item) int { return 0 }}, evidencepack.NoEvidence},
		{criterion{check: func(it *item) int { it.violation("", "a", "b", "c"); return 1 }}, evidencepack.NotMet},
		{criterion{check: func(it *item) int { it.gap("", "a"); return 1 }}, evidencepack.NoEvidence},
		{criterion{check: func(it *item) int { it.gap("", "a"); return 0 }, metIfNone: true}, evidencepack.NoEvidence},
		{criterion{check: func(*item) int { return 0 }, metIfNone: true}, evidencepack.Met},
		{criterion{check: func(*item) int { return 1 }}, evidencepack.Met},
	} {
		it.evaluate(c.criterion)
		if it.Conclude(); it.Criteria[i].Result != c.want || it.Result == evidencepack.Met {
			t.Errorf("criterion %d is %s, want %s; the item is %s", i, it.Criteria[i].Result, c.want, it.Result)
		}
	}
}
