package server

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// A node that could not renew its certificate asked and logged every second, for as long as the
// cluster was sealed.
func TestRenewalsThatFail(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const sealed, failing = 3 * 24 * time.Hour, 24 * time.Hour
		began := time.Now()
		due, tries := began.Add(time.Hour), 0
		ctx, cancel := context.WithTimeout(t.Context(), sealed+failing+time.Hour)
		defer cancel()
		renewals{
			due:      func() time.Time { return due },
			possible: func() bool { return time.Since(began) > sealed },
			renew: func() error {
				tries++
				if time.Since(began) < sealed+failing {
					return errors.New("no leader")
				}
				due = due.Add(1000 * time.Hour)
				return nil
			},
		}.run(ctx)
		if due.Before(time.Now()) {
			t.Error("the certificate was not renewed when it could be")
		}
		if tries > 200 {
			t.Errorf("%d tries in a day", tries)
		}
	})
}
