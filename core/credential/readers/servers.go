package readers

import (
	"context"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// CacheSettingsPrefix has the cache settings of apps, at OWNER/NAME/ENVIRONMENT. The Version of the
// index is 1 if the app allows caches.
const CacheSettingsPrefix = "core/app-cache-settings/"

// cachingApps spares the programs of all other apps a request at each start.
func cachingApps(v *state.View, in instance) (apps []string) {
	for secret, u := range in.Uses {
		if parts := strings.Split(secret, "/"); len(parts) > 4 && u.Stopped == 0 {
			app := strings.Join(parts[1:4], "/")
			if x := v.Index(CacheSettingsPrefix + app); x != nil && x.Version != 0 {
				apps = append(apps, app)
			}
		}
	}
	return access.Sorted(apps)
}

// Identify returns the caller of a route as a reader, and the identity that owns its instances.
func (s *Store) Identify(ctx context.Context, call *engine.Call) (caller *peerv1.Reader, identity string) {
	caller = s.caller(ctx, call)
	return caller, identityOf(caller)
}

// Readable returns the record of the secret at an API path, if the caller's policies allow a read.
func (s *Store) Readable(ctx context.Context, call *engine.Call, path string) (string, mount.Target, error) {
	if err := engine.CheckPath(path); err != nil {
		return "", mount.Target{}, err
	}
	return s.secretAt(ctx, call, path, false)
}

// LastLoss returns when a restore or failover may last have lost records, in Unix seconds, or 0.
func LastLoss(root *state.View, now time.Time) (last int64, err error) {
	r, _, err := loadGaps(root.Begin(false), now)
	for _, gap := range r.GetGaps() {
		if gap.From == 0 {
			last = max(last, gap.Until)
		}
	}
	return last, err
}

// WorkerInstance is the Reader.Instance of a caller that has taken rotation steps.
const WorkerInstance = "rotation-worker"

// NoteWorker records that the caller got a secret's newest version for a rotation step, and perhaps
// others. The caller counts as a stopped instance, so that no rotation waits for it.
func (s *Store) NoteWorker(ctx context.Context, call *engine.Call, secret string, newest uint32, others Versions) error {
	tx, x := state.Whole(call.Tx), s.caller(ctx, call)
	x.Instance, x.Version, x.Received = WorkerInstance, newest, encodeVersions(others.Union(Between(newest, newest, Certain)))
	r, err := load(tx, secret, call.Now)
	if err != nil || !archive(r, x) {
		return err
	}
	return storeFor(tx, secret, r, int64(newest), call.Now)
}
