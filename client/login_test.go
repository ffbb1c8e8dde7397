package client

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// A token lives for an hour and can be renewed for a day. Once the cluster cannot be reached for a
// while.
func TestTokenIsRenewedInTime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		ends, latest := began.Add(time.Hour), began.Add(24*time.Hour)
		renewals := 0
		var s session
		s.start(time.Hour, func(context.Context) (time.Duration, bool, error) {
			now := time.Now()
			if !now.Before(ends) {
				if now.Before(latest) {
					t.Errorf("the token has ended after %v", now.Sub(began))
				}
				return 0, false, &Error{Reason: ErrUnauthenticated}
			}
			if since := now.Sub(began); since > 5*time.Hour && since < 5*time.Hour+15*time.Minute {
				return 0, false, &Error{Reason: ErrUnavailable}
			}
			renewals++
			if ends = now.Add(time.Hour); ends.After(latest) {
				ends = latest
			}
			return time.Until(ends), false, nil
		})
		<-s.done
		if renewals < 24 || renewals > 60 {
			t.Errorf("renewed %d times in a day", renewals)
		}
		s.stop()
		s.start(time.Hour, func(context.Context) (time.Duration, bool, error) { return time.Hour, false, nil })
		s.stop()
	})
}
