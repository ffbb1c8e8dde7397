package evidence

import (
	"cmp"
	"context"
	"time"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/govern/evidence/framework"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// retryPause is the time before an evaluation or a scheduled pack is tried again.
	retryPause = time.Hour
	// setupTime is how old a cluster is before its first daily result.
	setupTime = time.Hour
)

// clusterItself is the caller of the job's reads.
func clusterItself() *access.Caller {
	return &access.Caller{Identity: audit.Identity{Kind: "job", Name: "evidence", ID: "evidence"}, ACL: policy.Root()}
}

// run records the daily results and creates the scheduled packs, until the term ends.
func (s *Store) run(ctx context.Context, _ uint64) error {
	for pause := time.Minute; sleep.About(ctx, pause); {
		pause = time.Minute
		if err := domain.IgnoreTransient(s.doDue(ctx)); err != nil && ctx.Err() == nil {
			pause = 10 * time.Minute
			s.Host.Logger().Warn("cannot record evidence; retrying", "cause", fault.Detail(err))
		}
	}
	return nil
}

func (s *Store) doDue(ctx context.Context) error {
	var frameworks map[string]*framework.Framework
	var schedules []*schedule
	now := s.Host.Node().Now()
	err := domain.Read(s.Host, func(root *state.View) error {
		created, err := s.Authority.Made()
		if err != nil {
			return err
		}
		if schedules, err = allSchedules(root); err == nil && now.Sub(created) >= setupTime {
			frameworks, err = dueFrameworks(root, now)
		}
		return err
	})
	if err == nil && len(frameworks) > 0 {
		err = s.recordDay(ctx, frameworks)
	}
	for _, due := range schedules {
		if !due.Status.Next.AsTime().After(now) {
			err = cmp.Or(err, s.createScheduled(ctx, due))
		}
	}
	return err
}
