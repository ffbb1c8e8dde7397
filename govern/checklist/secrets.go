package checklist

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const day = 24 * time.Hour

func (c *check) classify(s step) error {
	for _, x := range c.secrets {
		switch in := s.in(x.Namespace()); {
		case x.Owner == "":
			in.fail(labelCommand(x, "--owner TEAM --sensitivity LEVEL"), "%s has no owner", x.Local())
		case x.Sensitivity == "":
			in.fail(labelCommand(x, "--sensitivity LEVEL"), "%s has no sensitivity", x.Local())
		default:
			s.pass(1)
		}
	}
	return nil
}

// labelCommand labels the mount of all but versioned secrets, which works for every engine.
func labelCommand(x *effective.Secret, flags string) string {
	if path, engineType := x.Mount(); engineType != "kv" {
		return "conclave mount labels " + word(path) + " " + flags
	}
	return "conclave kv metadata put " + word(x.Local()) + " " + flags
}

var (
	production    = lazyregexp.New(`(?i)(^|[^a-z])(prod|production|prd|live)($|[^a-z])`)
	notProduction = lazyregexp.New(`(?i)(^|[^a-z])(non|pre)[^a-z]`)
)

func isProduction(environment string) bool {
	return production.MatchString(environment) && !notProduction.MatchString(environment)
}

func (c *check) environments(s step) error {
	if len(c.secrets) == 0 {
		return nil
	}
	names := map[string]bool{}
	for _, x := range c.secrets {
		if names[x.Environment] = true; x.Environment == "" {
			s.in(x.Namespace()).fail(labelCommand(x, "--env ENVIRONMENT"), "%s has no environment", x.Local())
		} else {
			s.pass(1)
		}
	}
	if !slices.ContainsFunc(slices.Collect(maps.Keys(names)), isProduction) {
		s.lack("conclave kv metadata put PATH --env prod", "no secret is in a production environment (prod, production, prd or live)")
	}
	crossings, err := c.Crossings()
	s.pass(c.Identities() - len(crossings))
	for _, x := range crossings {
		if x.Exception != nil {
			s.pass(1)
		} else {
			s.in(x.Namespace).fail("conclave access crossings", "%s reaches %s", x.Identity, strings.Join(x.Environments, ", "))
		}
	}
	s.Notes = append(s.Notes, c.NotCovered...)
	return err
}

// usualMaxAge applies to the classes that maxAges lacks, and to secrets without a class.
const usualMaxAge = 366 * day

// maxAges are the longest rotation periods that complete the step.
var maxAges = map[conclavev1.Class]time.Duration{
	conclavev1.Class_CLASS_TLS_CERT:       398 * day,
	conclavev1.Class_CLASS_ENCRYPTION_KEY: 731 * day,
}

func (c *check) rotation(s step) error {
	var limits string
	for _, name := range slices.Sorted(maps.Keys(maxAges)) {
		limits += fmt.Sprintf("%s %s, ", engine.ClassName(name), span.String(maxAges[name]))
	}
	s.note("Maximum ages: %sall other classes %s.", limits, span.String(usualMaxAge))
	for _, in := range c.Spaces {
		if err := c.Rotations.Standings(in.View, c.Now, s.in(in.Name()).checkRotation); err != nil {
			return err
		}
	}
	return nil
}

func (s step) checkRotation(x rotation.Standing) {
	const why = "conclave rotation why "
	switch limit := cmp.Or(maxAges[x.Class], usualMaxAge); {
	case x.Unusable != "":
		s.fail(why+word(x.Path), "%s %s", x.Path, x.Unusable)
	case x.Exempt:
		s.pass(1)
	case x.Stuck != "":
		s.fail(why+word(x.Path), "%s %s", x.Path, x.Stuck)
	case x.MaxAge == 0 && x.Made.IsZero() && x.Can&engine.Rotate == 0:
		s.fail(why+word(x.Path), "%s has no known age, so it needs an exception", x.Path)
	case x.MaxAge == 0:
		s.fail("conclave rotation policy NAME path="+word(x.Path)+" max_age=90d", "%s has no rotation schedule", x.Path)
	case x.MaxAge > limit:
		s.fail(why+word(x.Path), "%s is rotated after %s, and the maximum is %s", x.Path, span.String(x.MaxAge), span.String(limit))
	case x.Overdue:
		s.fail(why+word(x.Path), "%s is overdue", x.Path)
	default:
		s.pass(1)
	}
}
