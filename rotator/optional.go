package rotator

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"
	"unicode"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/rotator/account"
)

// optionalPatience is how long a step waits for addresses that it can do without.
const optionalPatience = 5 * time.Second

var errShared = errors.New("it works for many teams, and contacts only the addresses that an admin has saved")

// optional is an address that a variable names and the schedule does not require.
type optional struct {
	*account.Account
	address *conclavev1.DatabaseAddress
	// skipped says why the step does not use it.
	skipped error
}

// addOptional adds the optional addresses that accept one of the step's passwords.
func (d *addresses) addOptional(ctx context.Context, r Request, isShared bool) {
	ctx, cancel := context.WithTimeout(ctx, optionalPatience)
	defer cancel()
	candidates := []Credential{r.Current, r.Proposed, r.Former}
	if d.step == "test" {
		candidates = []Credential{r.Proposed, r.Current}
	}
	var logins sync.WaitGroup
	for _, o := range d.optional {
		if isShared {
			o.skipped = errShared
		} else {
			logins.Go(func() { o.skipped = o.logInWithAny(ctx, candidates) })
		}
	}
	logins.Wait()
	for _, o := range d.optional {
		if o.skipped == nil {
			d.all = append(d.all, o.Account)
		}
	}
}

func (o *optional) logInWithAny(ctx context.Context, candidates []Credential) error {
	err := account.ErrRejected
	for _, c := range candidates {
		if c.Value != "" && account.IsDenied(err) {
			_, err = o.LogIn(ctx, c.Value)
		}
	}
	return err
}

// describeOptional adds the optional addresses to the report of a revocation.
func (d *addresses) describeOptional(report *conclavev1.ReportStepRequest) {
	for _, o := range d.optional {
		if o.skipped == nil {
			report.VerifiedAddresses = append(report.VerifiedAddresses, o.address)
			continue
		}
		line := fmt.Sprintf("The worker has skipped %s: %v", where(o.Account), o.skipped)
		report.NotCovered = append(report.NotCovered, oneLine(line)+".")
	}
}

// oneLine returns a text as a report accepts it.
func oneLine(text string) string {
	text = strings.Join(strings.FieldsFunc(text, func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }), " ")
	return strings.ToValidUTF8(text[:min(len(text), 500)], "")
}
