package backup

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallersThatWaitTogetherShareAnAttempt(t *testing.T) {
	t.Parallel()
	for _, result := range []error{nil, errors.New("the store is down")} {
		synctest.Test(t, func(t *testing.T) {
			saving, attempts := turns{turn: make(chan struct{}, 1)}, 0
			var callers sync.WaitGroup
			for range 14 {
				callers.Go(func() {
					if err := saving.share(t.Context(), func() error { attempts++; time.Sleep(time.Second); return result }); err != result {
						t.Errorf("got %v, want %v", err, result)
					}
				})
				synctest.Wait()
			}
			callers.Wait()
			if attempts != 2 { // the first one began before the other callers arrived
				t.Errorf("%d attempts", attempts)
			}
		})
	}
}

func TestCanceledAttemptIsNotShared(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		saving := turns{turn: make(chan struct{}, 1)}
		release, _ := saving.hold()
		impatient, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() { _ = saving.share(impatient, func() error { cancel(); return impatient.Err() }) }()
		synctest.Wait()
		time.AfterFunc(time.Second, release)
		if err := saving.share(t.Context(), func() error { return nil }); err != nil {
			t.Error(err)
		}
	})
}
