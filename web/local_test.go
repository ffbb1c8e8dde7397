package web

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestLocalConsoleExitsWhenIdle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l, start := &Local{active: make(chan struct{}), ended: t.Context()}, time.Now()
		time.AfterFunc(10*time.Minute, func() { l.active <- struct{}{} })
		if err := l.Serve(t.Context(), nil); !errors.Is(err, ErrIdle) || time.Since(start) != 25*time.Minute {
			t.Errorf("Serve returned %v after %v", err, time.Since(start))
		}
	})
}
