package stall

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestRun(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		slow := func(ctx context.Context) (int, error) {
			for range 100 {
				time.Sleep(time.Minute - time.Second)
				Progress(ctx)
			}
			return 7, nil
		}
		if n, err := Run(t.Context(), time.Minute, slow); n != 7 || err != nil {
			t.Errorf("an operation that makes progress: %d, %v", n, err)
		}

		never := make(chan struct{})
		defer close(never)
		hang := func(context.Context) (int, error) { <-never; return 7, nil }
		if _, err := Run(t.Context(), time.Minute, hang); !errors.Is(err, ErrStalled) {
			t.Errorf("an operation that hangs: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := Run(ctx, time.Minute, hang); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an operation that ignores its context: %v", err)
		}
	})
}
