package checklist

import (
	"time"

	"github.com/conclave-secrets/conclave/govern/findings"
	"github.com/conclave-secrets/conclave/govern/machine"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/span"
)

func (c *check) eachSource(s step, visit func(step, *findings.Coverage)) error {
	for _, in := range c.Spaces {
		all, err := findings.CoverageOf(in.View, c.Now)
		if err != nil {
			return err
		}
		for _, source := range all {
			visit(s.in(in.Name()), source)
		}
	}
	return nil
}

func (c *check) isRecent(t time.Time) bool { return c.Now.Sub(t) <= machine.Recently }

func (c *check) inventory(s step) error {
	s.note("Only registered sources are checked.")
	return c.eachSource(s, func(s step, x *findings.Coverage) {
		switch list := "conclave findings list --source " + advice.Quote(x.Source); {
		case !c.isRecent(x.Complete):
			s.fail("conclave scan --report "+advice.Quote(x.Source), "%s has no complete scan in the last %s", x.Source, span.String(machine.Recently))
		case x.Open > 0:
			s.fail(list, "%s has open findings: %d", x.Source, x.Open)
		case x.SelfAccepted > 0:
			s.fail(list, "%s has findings that their own reporter accepted: %d", x.Source, x.SelfAccepted)
		default:
			s.pass(1)
		}
	})
}

func (c *check) ci(s step) error {
	s.note("Pre-commit hooks run on workstations and cannot be checked.")
	return c.eachSource(s, func(s step, x *findings.Coverage) {
		switch {
		case !x.Repository:
		case c.isRecent(x.CI):
			s.pass(1)
		default:
			s.fail("conclave scan --git --report "+advice.Quote(x.Source), "%s has no scan by a service in the last %s", x.Source, span.String(machine.Recently))
		}
	})
}
