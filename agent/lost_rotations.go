package agent

import (
	"context"
	"strings"

	"github.com/conclave-secrets/conclave/internal/exposure"
)

// ReturningWorker is a Worker that can give the cluster a password back.
type ReturningWorker interface {
	// Return offers a value of MOUNT/PATH that the cluster has lost, and waits until the database
	// has been asked about it.
	Return(ctx context.Context, secret string, value []byte) error
}

// undoesRotation reports whether a restore or a forced promotion has brought back an earlier
// database password than the one in use, and no worker has found since that it works. A cluster
// that has never marked the secret as verified could not report that either.
func (r *report) undoesRotation(inUse *report) bool {
	isScheduled := r.custom(exposure.Worker) != "" && inUse.custom(exposure.Worker) != ""
	if !isScheduled || inUse.custom(exposure.Verified) == "" {
		return false
	}
	isEarlier := r.content.version < inUse.content.version && r.content.secret.Created.Before(inUse.content.secret.Created)
	return isEarlier && r.custom(exposure.Verified) <= inUse.custom(exposure.Verified)
}

// returnPasswords offers each password that the program has kept, for as long as it is kept.
func (set *subscriptions) returnPasswords() {
	isKept := func(s *subscription) bool { return s.received().undoesRotation(s.applied) }
	for s, stop := range set.returning {
		if !isKept(s) || set.all[s.Query] != s {
			stop()
			delete(set.returning, s)
		}
	}
	for app, secrets := range set.scheduled() {
		for _, s := range secrets {
			if !isKept(s) || set.returning[s] != nil {
				continue
			}
			worker, canReturn := set.newWorker(app).(ReturningWorker)
			if !canReturn {
				continue
			}
			ctx, stop := context.WithCancel(set.ctx)
			set.returning[s] = stop
			secret, value := strings.Replace(s.applied.content.at, "/data/", "/", 1), s.applied.content.all
			set.keepWorking(ctx, func() error { return worker.Return(ctx, secret, []byte(value)) })
		}
	}
}
