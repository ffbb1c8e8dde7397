package cli

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestWrappedExamplesKeepTheirWords(t *testing.T) {
	t.Parallel()
	got := fillExamples(`  conclave breakglass order group=ci environment=production --do revoke --reason 'the runner was compromised' schedule='0 3 * * SAT' --incident INC-42   # a comment`)
	want := `  # a comment
  conclave breakglass order group=ci environment=production --do revoke \
    --reason 'the runner was compromised' schedule='0 3 * * SAT' \
    --incident INC-42
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
