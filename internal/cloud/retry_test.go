package cloud

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"
)

func TestRetryObeysTheService(t *testing.T) {
	for _, c := range []struct {
		status, attempts int
		header           string
		pause            time.Duration
	}{
		{429, throttledAttempts, "", ThrottlePause},
		{429, throttledAttempts, "60", time.Minute},
		{429, throttledAttempts, "soon", ThrottlePause},
		{503, throttledAttempts, "Mon, 01 Jan 2001 00:00:00 GMT", maxPause},
		{503, attempts, "", ThrottlePause},
		{403, 1, "60", 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			var times []time.Time
			err := Retry(t.Context(), func() error {
				times = append(times, time.Now())
				return (&Response{Status: c.status, Header: http.Header{"Retry-After": {c.header}}}).Rejection("")
			})
			if err == nil || len(times) != c.attempts {
				t.Fatalf("%+v: %d attempts, %v", c, len(times), err)
			}
			if pause := times[min(1, len(times)-1)].Sub(times[0]); pause < c.pause || pause > 2*c.pause {
				t.Errorf("%+v: the first pause is %v", c, pause)
			}
		})
	}
}

func TestCacheExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var cache Cache[int]
		fetched := 0
		for _, want := range []int{1, 1, 2} {
			if got, _ := cache.Get(t.Context(), func(context.Context) (int, time.Time, error) {
				fetched++
				return fetched, time.Now().Add(time.Minute), nil
			}); got != want {
				t.Fatalf("got credential %d, want %d", got, want)
			}
			time.Sleep(15 * time.Second)
		}
	})
}
