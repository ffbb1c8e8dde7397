package policy

import (
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// The guide's example is a company of 20 policies and 50 identities, and its answers are those that
// the evaluator gives.
func TestGuide(t *testing.T) {
	t.Parallel()
	text := testguide.Text(t)
	examples := testguide.Blocks(text, "hcl")
	for _, rest := range strings.Split(text, "<<'EOF'\n")[1:] {
		code, _, _ := strings.Cut(rest, "EOF\n")
		examples = append(examples, code)
	}
	for _, code := range examples {
		if p := parse(t, "example", code); len(p.Warnings) > 0 {
			t.Errorf("%v\n%s", p.Warnings, code)
		}
	}
	company := testguide.Read(t)
	for _, asked := range company.Questions {
		who := company.People[asked.Who]
		var has []*Policy
		for _, name := range who.Policies {
			has = append(has, parse(t, name, company.Policies[name]))
		}
		acl := New(has, &Subject{Entity: Named{Name: asked.Who, Metadata: who.Metadata}})
		q := &Question{Path: asked.Path, Capability: ParseCapability(asked.Capability), Now: time.Date(2026, 12, 1, 0, 0, 0, 0, time.UTC)}
		verdict := "No: "
		if acl.Decide(q).Allowed {
			verdict = "Yes: "
		}
		if answer := verdict + acl.Explain(q) + "."; answer != asked.Answer {
			t.Errorf("%s, %s %s: the guide says\n%s\nand should say\n%s", asked.Who, asked.Capability, asked.Path, asked.Answer, answer)
		}
	}
}
