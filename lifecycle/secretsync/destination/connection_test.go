package destination

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestAllRequestsObeyRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, began := new(Connection), time.Now()
		impatient, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := c.Send(impatient, func() error { return &fault.Error{Kind: fault.Unavailable, After: time.Minute} }); !Throttled(err) {
			t.Fatal(err)
		}
		if sent, err := Fetch(t.Context(), c, func() (time.Duration, error) { return time.Since(began), nil }); sent != time.Minute || err != nil {
			t.Errorf("the next request was sent after %v: %v", sent, err)
		}
	})
}
