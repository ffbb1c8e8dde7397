package collect

import (
	"strings"

	"github.com/conclave-secrets/conclave/audit/evidencepack"
)

// criterion is a statement that a pack prints, and the check that supports it.
type criterion struct {
	text string
	// check notes violations and gaps, and returns how many objects it has examined.
	check func(*item) int
	// metIfNone is for a statement that is true without any object, such as one about exceptions.
	// Otherwise, a check that has examined nothing is no evidence.
	metIfNone bool
}

// evaluate runs a check on an empty item, so that only its own findings decide its result.
func (it *item) evaluate(c criterion) {
	own, examined := it.newItem(it.ctx, definition{name: it.Name}), 0
	own.pack, own.want = it.pack, it.want
	own.run(func(own *item) { examined = c.check(own) })
	if examined+len(own.Gaps)+len(own.Violations) == 0 && !c.metIfNone {
		own.gap("", "There was nothing to examine for this criterion: %s", c.text)
	}
	own.Conclude()

	it.Checks = strings.TrimSpace(it.Checks + " " + c.text)
	it.Criteria = append(it.Criteria, evidencepack.Criterion{Text: c.text, Result: own.Result, Examined: examined})
	it.Violations = append(it.Violations, own.Violations...)
	it.Tables = append(it.Tables, own.Tables...)
	it.notCovered(own.Limits...)
	for _, text := range own.Gaps {
		it.gap("", "%s", text)
	}
}
