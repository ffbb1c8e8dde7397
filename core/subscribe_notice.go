package core

import (
	"context"
	"errors"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// A rollout notice depends on the program's instance record and on its app's rollout record. Most
// writes of these leave the notice as it is, so it has its own waiter, and such a write costs no
// authorization. See docs/internals/design/streams.md#rollout-notices.

// publishedWithin is short, because a stream does not notice its revocation during that wait.
const publishedWithin = 100 * time.Millisecond

var errNoticeChanged = errors.New("the rollout notice may have changed")

// noticeIn computes the notice in the subscription's namespace, and adds what it reads to d.
func (s *subscription) noticeIn(v *state.View, now time.Time, d *state.Dependencies, paths map[string]string) (*conclavev1.RolloutNotice, error) {
	if s.call.request.Instance == "" {
		return nil, nil
	}
	return s.call.core.readers.Notice(d.Track(v, now), s.call.identity, s.call.request.Instance, paths)
}

// keepsNotice reports whether the notice that was last sent is still current, and if so waits for
// its next change. It sends nothing, so it can use the node's own state and the last identity.
func (s *subscription) keepsNotice(ctx context.Context) bool {
	if machine, changed := s.call.core.cfg.FSM, s.noticeWaiter.Changed(); machine.State().Index() < changed {
		soon, cancel := context.WithTimeout(ctx, publishedWithin)
		defer cancel()
		if _, err := machine.Wait(soon, changed); err != nil {
			return false
		}
	}
	var d state.Dependencies
	err := onOwnStack(func() error {
		return s.call.core.onLocal(func(root *state.View, now time.Time) error {
			in, err := state.Within(root, s.call.request.Namespace)
			if err != nil || in.Closed != nil {
				return errNoticeChanged
			}
			if next, err := s.noticeIn(in.View(), now, &d, s.paths); err != nil || !proto.Equal(next, s.notice) {
				return errNoticeChanged
			}
			return nil
		})
	})
	if err == nil {
		s.noticeWaiter.Sleep(&d)
	}
	return err == nil
}
