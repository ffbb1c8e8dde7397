package checklist

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

const day = 24 * time.Hour

// checkLabels passes or fails each secret.
func (c *check) checkLabels(s step, lacks func(engine.Labels) bool, fail func(step, *effective.Secret)) error {
	failed, first, err := c.Tally(lacks, maxMissing)
	for _, x := range first {
		fail(s.in(x.Namespace()), x)
	}
	s.failUnnamed(failed - len(first))
	s.pass(c.secrets - failed)
	return err
}

func (c *check) classify(s step) error {
	return c.checkLabels(s, func(l engine.Labels) bool { return l.Owner == "" || l.Sensitivity == "" }, func(in step, x *effective.Secret) {
		if x.Owner == "" {
			in.fail(labelCommand(x, "--owner TEAM --sensitivity LEVEL"), "%s has no owner", x.Local())
		} else {
			in.fail(labelCommand(x, "--sensitivity LEVEL"), "%s has no sensitivity", x.Local())
		}
	})
}

// labelCommand labels the mount of all but versioned secrets, which works for every engine.
func labelCommand(x *effective.Secret, flags string) string {
	if path, engineType := x.Mount(); engineType != "kv" {
		return "conclave mount labels " + advice.Quote(path) + " " + flags
	}
	return "conclave kv metadata put " + advice.Quote(x.Local()) + " " + flags
}

var (
	production    = lazyregexp.New(`(?i)(^|[^a-z])(prod|production|prd|live)($|[^a-z])`)
	notProduction = lazyregexp.New(`(?i)(^|[^a-z])(non|pre)[^a-z]`)
)

func isProduction(environment string) bool {
	return production.MatchString(environment) && !notProduction.MatchString(environment)
}

func (c *check) environments(s step) error {
	if c.secrets == 0 {
		return nil
	}
	names := map[string]bool{}
	err := c.checkLabels(s, func(l engine.Labels) bool {
		names[l.Environment] = true
		return l.Environment == ""
	}, func(in step, x *effective.Secret) {
		in.fail(labelCommand(x, "--env ENVIRONMENT"), "%s has no environment", x.Local())
	})
	if err != nil {
		return err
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
	if slices.ContainsFunc(c.Spaces, func(in *effective.Space) bool { return in.View.Count(state.SchedulesPrefix) > 0 }) {
		s.note("Only secrets that a worker rotates need a proof that their issuer rejects the previous value. The others have none.")
	}
	var counts rotationCounts
	for _, in := range c.Spaces {
		if err := c.rotationIn(in.View, s.in(in.Name()), &counts); err != nil {
			return err
		}
	}
	s.note("Conclave rotates %d of %d secrets with credentials. The others depend on a person.", counts.automatic, counts.all)
	return nil
}

type rotationCounts struct{ automatic, all int }

func (c *check) rotationIn(v *state.View, s step, counts *rotationCounts) error {
	mounts, err := c.Effective.Mounts.Table(v)
	if err != nil {
		return err
	}
	needsRotation := func(t *inventory.Traits) bool { return !t.FullyDeleted() && !t.SelfRenewing && !t.Preview }
	for _, at := range slices.SortedFunc(maps.Keys(mounts.ByPath), func(a, b string) int { return strings.Compare(a+"/", b+"/") }) {
		if !inventory.Indexed(mounts.ByPath[at]) {
			continue
		}
		table, err := c.Inventory.Table(v, mounts.ByPath[at], at, c.Now)
		if err != nil {
			return err
		}
		total, _ := table.Tally(needsRotation, 0)
		credentials, _ := table.Tally(func(t *inventory.Traits) bool { return needsRotation(t) && !t.OnlySettings }, 0)
		automatic, _ := table.Tally(func(t *inventory.Traits) bool {
			return needsRotation(t) && !t.OnlySettings && t.Automatic
		}, 0)
		counts.all, counts.automatic = counts.all+credentials, counts.automatic+automatic
		failed, first := table.Tally(func(t *inventory.Traits) bool { return needsRotation(t) && rotationProblem(t) != "" }, maxMissing-len(s.Missing))
		for _, r := range first {
			path, problem := at+"/"+r.Name, rotationProblem(r.Traits)
			command := "conclave rotation why " + advice.Quote(path)
			if problem == noSchedule {
				command = "conclave rotation policy NAME path=" + advice.Quote(path) + " max_age=90d"
			}
			if app := variables.AppOf(v, reference.Place{Mount: at, Path: r.Name}); app != "" {
				command = advice.ForApp(app).Command("env list")
				if problem == noSchedule || problem == isOverdue {
					problem += "; schedule each of its credentials, or cover those that you replace manually with a rotation policy"
					command = advice.ForApp(app).Command("env schedule VARIABLE --every 30d")
				}
			}
			s.fail(command, "%s %s", path, problem)
		}
		s.failUnnamed(failed - len(first))
		s.pass(total - failed)
	}
	return nil
}

const noSchedule, isOverdue = "has no rotation schedule", "is overdue"

// rotationProblem continues a sentence that begins with a path, or is empty.
func rotationProblem(t *inventory.Traits) string {
	switch x, limit := rotation.StandingOf(t), cmp.Or(maxAges[t.Class], usualMaxAge); {
	case x.Unusable != "" || x.Exempt || t.OnlySettings:
		return x.Unusable
	case x.Stuck != "":
		return x.Stuck
	case t.MaxAge == 0 && x.AgeUnknown && t.Can&engine.Rotate == 0:
		return "has no known age, so it needs an exception"
	case t.MaxAge == 0:
		return noSchedule
	case t.MaxAge > limit:
		return fmt.Sprintf("is rotated after %s, and the maximum is %s", span.String(t.MaxAge), span.String(limit))
	case t.Late:
		return isOverdue
	}
	return ""
}
