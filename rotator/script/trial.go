package script

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"

	"github.com/conclave-secrets/conclave/rotator"
)

// Trial takes a rotator through a worker's steps, and repeats them as crashes would.
type Trial struct {
	Rotator rotator.Rotator
	// Request has the arguments and the throwaway credential.
	Request rotator.Request
	// Save gets each credential that becomes the current one.
	Save func(rotator.Credential) error
	// Passed has a sentence for each check so far.
	Passed []string
}

// Run replaces the credential twice, because the second rotation starts from the rotator's own key.
func (t *Trial) Run(ctx context.Context) error {
	if _, err := rotator.Perform(ctx, t.Rotator, "create", t.begin()); err != nil {
		return err
	}
	t.Passed = append(t.Passed, "The current value is accepted, and a random one is rejected.")
	overlap, err := t.rotate(ctx, 1)
	if err != nil {
		return err
	}
	t.Passed = append(t.Passed, "After a rotation, the new value is accepted and the old one is rejected.")
	if _, err := t.rotate(ctx, 2); err != nil {
		return fmt.Errorf("with repeated steps: %w", err)
	}
	t.Passed = append(t.Passed, "Repeated steps leave one working value.")
	if err := t.cancel(ctx, overlap); err != nil {
		return fmt.Errorf("in a canceled rotation: %w", err)
	}
	kind := "The issuer has one value: logins fail until programs get the new one."
	if overlap {
		kind = "The old value works until it is revoked, so programs have time to restart."
	}
	t.Passed = append(t.Passed, "A canceled rotation leaves only the current value.", kind)
	return nil
}

func (t *Trial) begin() rotator.Request {
	r := t.Request
	r.Rotation, r.Proposed = fmt.Sprintf("%.12x", rand.Text()), rotator.Credential{Value: "Aa1-" + rand.Text(), ID: r.Current.ID}
	return r
}

// issue returns the request with the new value, and whether the old value still works.
func (t *Trial) issue(ctx context.Context, r rotator.Request) (_ rotator.Request, overlap bool, err error) {
	o, err := rotator.Perform(ctx, t.Rotator, "set", r)
	if err != nil {
		return r, false, err
	}
	r.Proposed = cmp.Or(o.Issued, r.Proposed)
	if o, err = rotator.Perform(ctx, t.Rotator, "test", r); o.OldRejected {
		err = t.Save(r.Proposed)
	}
	return r, !o.OldRejected, err
}

func (t *Trial) rotate(ctx context.Context, times int) (overlap bool, err error) {
	request := t.begin()
	r, overlap, err := t.issue(ctx, request)
	if lost := r.Proposed; err == nil && times > 1 {
		if r, _, err = t.issue(ctx, request); err == nil && r.Proposed != lost {
			err = t.expectGone(ctx, r, lost, "issue")
		}
	}
	if err != nil {
		return false, err
	}
	r.Former, r.Current, r.Proposed = r.Current, r.Proposed, rotator.Credential{}
	t.Request.Current, err = r.Current, t.Save(r.Current)
	for ; err == nil && times > 0; times-- {
		_, err = rotator.Perform(ctx, t.Rotator, "finish", r)
	}
	return overlap, err
}

// cancel undoes a rotation whose issued value never reached the cluster. An issuer with one value
// can only be canceled before it has issued.
func (t *Trial) cancel(ctx context.Context, overlap bool) (err error) {
	request := t.begin()
	lost := request
	if overlap {
		if lost, _, err = t.issue(ctx, request); err != nil {
			return err
		}
	}
	if _, err := rotator.Perform(ctx, t.Rotator, "undo", request); err != nil {
		return err
	}
	return t.expectGone(ctx, request, lost.Proposed, "revoke")
}

func (t *Trial) expectGone(ctx context.Context, r rotator.Request, lost rotator.Credential, verb string) error {
	if accepted, err := t.Rotator.Check(ctx, r, lost); !accepted {
		return err
	}
	return errors.New("a key whose value was lost still works: name keys after the rotation, and make " + verb + " remove the key of that name unless it is the current one")
}
