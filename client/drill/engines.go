package drill

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// The kinds of credentials that the drill exercises without a step of an engine.
const (
	kindCertificate = "client-certificate"
	kindAccount     = "dynamic-account"
)

// mountPrefix begins the temporary mounts of the steps.
const mountPrefix = "engine-"

// chooseSteps finds the engines in use that have a drill step, and puts each other kind of
// credential in the report.
func (d *drill) chooseSteps(ctx context.Context) error {
	all, err := d.operator.BreakGlass().DrillSteps(ctx)
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrInvalid) {
		d.omit("The cluster's version cannot list its kinds of credentials, so some may not have been exercised.")
		return nil
	}
	if err != nil {
		return err
	}
	for _, step := range all.Steps {
		switch {
		case len(step.Issue) > 0:
			if !slices.ContainsFunc(d.authorities, func(other *conclavev1.DrillSteps_Step) bool { return other.Engine == step.Engine }) {
				d.authorities = append(d.authorities, step)
			}
		case step.Write != "":
			if !slices.ContainsFunc(d.steps, func(other *conclavev1.DrillSteps_Step) bool { return other.Engine == step.Engine }) {
				d.steps = append(d.steps, step)
			}
		case step.Kind == kindCertificate, step.Kind == kindAccount && len(d.Databases) > 0:
		case step.Kind == kindAccount:
			d.omit("The kind %s (%d in use) was not exercised: it needs a database path.", step.Kind, step.Count)
		default:
			d.omit("The kind %s (%d in use) was not exercised: %s.", step.Kind, step.Count, step.None)
		}
	}
	d.omit("Rotation webhooks were not called, so their services were not tested.")
	d.report.Omitted = append(d.report.Omitted, all.NotCovered...)
	return nil
}

func mountOf(step *conclavev1.DrillSteps_Step) string { return mountPrefix + step.Engine }

// rotatesItself reports whether an order replaces the step's credential without a person.
func rotatesItself(step *conclavev1.DrillSteps_Step) bool { return step.Kind == "transit-key" }

func (d *drill) manualSteps() int {
	return len(slices.DeleteFunc(slices.Clone(d.steps), rotatesItself))
}

// plant mounts each engine, and creates a credential that the callers of the scope can read.
func (s *scope) plant(ctx context.Context) error {
	s.planted = map[string][]byte{}
	for _, step := range s.drill.steps {
		if err := s.mount(ctx, mountOf(step), step.Engine); err != nil {
			return err
		}
		err := s.replace(ctx, step)
		if err == nil {
			s.planted[step.Engine], err = s.readStep(ctx, step, s.callers["token"])
		}
		if err != nil {
			return fmt.Errorf("the drill step of %s: %w", step.Engine, err)
		}
	}
	return nil
}

// mount enables an engine without the labels that the production profile of 0.7.0 requires. With an
// owner or an environment, real policies could select a canary.
func (s *scope) mount(ctx context.Context, path, engine string) error {
	input := fields{"type": engine}
	if engine == "kv" { // Vault's API would take it for the unversioned engine
		input["options"] = fields{"version": "2"}
	}
	if _, err := s.operator.Call(ctx, "write", "sys/mounts/"+path, input); err != nil {
		return fmt.Errorf("mounting %s in %s: %w", engine, s.name, err)
	}
	// The operator may lack this permission. If labels remain required, the next write says so.
	_, _ = s.operator.Call(ctx, "write", "sys/labels/"+path, fields{"required": []string{}})
	return nil
}

// replace writes a new value of a step's credential.
func (s *scope) replace(ctx context.Context, step *conclavev1.DrillSteps_Step) error {
	body := strings.ReplaceAll(step.Body, "{{secret}}", (rand.Text() + rand.Text())[:32])
	_, err := s.operator.Call(ctx, "write", mountOf(step)+"/"+step.Write, json.RawMessage(body))
	return err
}

func (s *scope) readStep(ctx context.Context, step *conclavev1.DrillSteps_Step, as client.Config) ([]byte, error) {
	c, err := s.drill.connect(as)
	if err != nil {
		return nil, err
	}
	return c.Call(ctx, "read", mountOf(step)+"/"+step.Read, nil)
}

func (s *scope) checkRotated(ctx context.Context, step *conclavev1.DrillSteps_Step) error {
	value, err := s.operator.Call(ctx, "read", mountOf(step)+"/"+step.Read, nil)
	if err == nil && bytes.Equal(value, s.planted[step.Engine]) {
		return errors.New("the credential still has its old value")
	}
	return err
}

// checkSteps follows the undo. It replaces each credential that the order cannot rotate, as an
// operator would, and wants the order to notice that, and not earlier.
func (d *drill) checkSteps(ctx context.Context, canary *scope) error {
	if len(d.steps) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, doneWithin)
	defer cancel()
	before, err := d.operator.BreakGlass().Targets(ctx, d.report.Order)
	if err != nil {
		return err
	}
	problems := make([]error, len(d.steps))
	for i, step := range d.steps {
		if _, err := canary.readStep(ctx, step, canary.callers["token"]); !isRefusal(err) {
			problems[i] = errors.New("the revoked token was not rejected")
		}
		if rotatesItself(step) {
			problems[i] = cmp.Or(problems[i], canary.checkRotated(ctx, step))
		} else {
			problems[i] = cmp.Or(problems[i], hasStatus(before, step, order.Manual), canary.replace(ctx, step))
		}
	}
	o, err := d.operator.BreakGlass().Order(ctx, d.report.Order)
	if d.manualSteps() > 0 {
		o, err = d.operator.BreakGlass().Resume(ctx, d.report.Order)
	}
	for err == nil && o.State != order.Done && sleep.For(ctx, poll) {
		o, err = d.operator.BreakGlass().Order(ctx, d.report.Order)
	}
	var after []*conclavev1.OrderTarget
	if err == nil {
		after, err = d.operator.BreakGlass().Targets(ctx, d.report.Order)
	}
	for i, step := range d.steps {
		d.judge("Engine "+step.Engine, "a "+step.Kind+" is cut off, listed for replacement, and done once it is replaced",
			cmp.Or(problems[i], err, hasStatus(after, step, order.Done)), "cut off, listed and replaced")
	}
	return nil
}

func hasStatus(targets []*conclavev1.OrderTarget, step *conclavev1.DrillSteps_Step, status string) error {
	i := slices.IndexFunc(targets, func(t *conclavev1.OrderTarget) bool { return strings.HasPrefix(t.Id, mountOf(step)+"/") })
	switch {
	case i < 0:
		return errors.New("the order did not find the credential")
	case targets[i].Status != status:
		return fmt.Errorf("the credential is %s instead of %s", targets[i].Status, status)
	}
	return nil
}
