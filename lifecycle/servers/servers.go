// Package servers records an app's adopted servers, passes their turns to lifecycle/rollout, and
// records who may have an encrypted cache. These records outlast a program. Which version a program
// runs with is known only to core/credential/readers. See
// docs/internals/design/secrets.md#servers-and-caches.
package servers

import (
	"context"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/lifecycle/rollout"
)

// Each prefix is followed by the app, OWNER/NAME/ENVIRONMENT.
const (
	// serversPrefix continues with /SERIAL. The Version of the index is 1 after a failed restart.
	serversPrefix = readers.ServersPrefix
	// cachesPrefix continues with /HOLDER/ID.
	cachesPrefix = "core/app-caches/"
)

// Store serves the routes.
type Store struct {
	*core.Services
	Rollouts *rollout.Store
}

// Domain returns the routes and records.
func (s *Store) Domain() domain.Domain {
	const app = "apps/{owner}/{name}/{environment}"
	// An app's policy has no rule for these, so their handlers authorize the caller.
	open := engine.Administering(impact.Neutral,
		engine.Handle(engine.Read, app+"/servers", "list an app's adopted servers and caches; requires read access to its secrets", s.list),
		engine.Handle(engine.Write, app+"/servers", "record the caller as an adopted server", s.report),
		engine.Handle(engine.Write, app+"/turn", "take, renew or end an adopted server's turn to restart", s.turn),
		engine.Handle(engine.Write, app+"/caches/{id}", "record the contents of the caller's cache, and extend its validity", s.checkIn),
	)
	for i := range open {
		open[i].Open = true
	}
	return domain.Domain{
		Records: slices.Concat(
			engine.Declare(engine.RestoreWithCluster, readers.CacheSettingsPrefix+"*", serversPrefix+"*", cachesPrefix+"*"),
			engine.Declare(engine.RestoreNever, fencePath)),
		Sys: slices.Concat(open, engine.Administering(impact.Neutral,
			teams.Removal(engine.Handle(engine.Delete, app+"/servers/{id}", "revoke the certificate of one of the app's servers, and delete its record", s.remove).StandingFor(app).Withdrawing()),
			engine.Handle(engine.Write, app+"/cache", "set how long an app's programs can start from a cache", s.setCache).WithAccess(impact.Either))),
		Tidy:    []domain.Search{{Job: "readers", Every: time.Minute, Find: expiredCaches, WhileHeld: true}},
		Metrics: s,
	}
}

// Forget deletes the records of an app that is removed. Its caches stay until they expire.
func Forget(tx *state.Tx, app string) {
	for path := range tx.View.Scan(serversPrefix+app+"/", "") {
		tx.Delete(path)
	}
	if tx.View.RevisionOf(readers.CacheSettingsPrefix+app) != 0 {
		tx.Delete(readers.CacheSettingsPrefix + app)
	}
}

type request struct {
	*Store
	ctx    context.Context
	call   *engine.Call
	tx     *state.Tx
	caller *access.Caller
	id     string
	// record has no App unless the app exists.
	record *peerv1.AppRecord
}

var errNoApp = fault.New(fault.NotFound, "there is no such service or environment; run 'conclave env services'")

func (s *Store) begin(ctx context.Context, call *engine.Call) (r *request, err error) {
	r = &request{Store: s, ctx: ctx, call: call, tx: state.Whole(call.Tx), caller: access.CallerOf(ctx)}
	if r.caller == nil {
		return nil, access.ErrAnonymous
	}
	r.id = call.Param("owner") + "/" + call.Param("name") + "/" + call.Param("environment")
	r.record, err = state.Read(r.tx, variables.AppsPrefix+r.id, new(peerv1.AppRecord))
	return r, err
}

func (r *request) unguarded() *state.Tx { return r.tx.View.Begin(false) }

func (r *request) directory() string { return r.record.App.GetMount() + "/data/" + r.id + "/" }

func (r *request) read(path string) mount.Request {
	return r.Mounts.Request(r.tx.View, access.CalledBy(r.ctx).From, path, policy.Read, r.call.Now)
}

// isApp reports whether the caller has the app's own policy.
func (r *request) isApp() bool {
	return r.record.App != nil && r.caller.Namespace == r.tx.View.Namespace() && slices.Contains(r.caller.Policies, r.record.App.Role)
}

func (s *Store) list(ctx context.Context, call *engine.Call, in *conclavev1.AppServersRequest) (*conclavev1.AppServers, error) {
	r, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	out := new(conclavev1.AppServers)
	if in.Secret != "" {
		if _, _, err := s.Readers.Readable(ctx, call, in.Secret); err != nil {
			return nil, err
		}
		all, err := r.describe(serversPrefix)
		for _, x := range all {
			if x.Secrets = slices.DeleteFunc(x.Secrets, func(u *conclavev1.ServerSecret) bool { return u.Path != in.Secret }); len(x.Secrets) > 0 {
				out.Servers = append(out.Servers, x)
			}
		}
		return out, err
	}
	may := func(path string) bool { return s.Mounts.Allows(r.caller.ACL, r.read(path)) }
	switch {
	case !r.isApp() && !may("sys/apps/"+r.id) && (r.record.App == nil || !may(r.directory()+"config")):
		return nil, fault.New(fault.Denied, "permission denied: this requires the read capability on the app or its secrets")
	case r.record.App == nil:
		return nil, errNoApp
	}
	settings, err := r.settings()
	if err != nil {
		return nil, err
	}
	if out.Servers, err = r.describe(serversPrefix + r.id + "/"); err != nil {
		return nil, err
	}
	caches, err := cachesBelow(r.tx.View, cachesPrefix+r.id+"/", call.Now)
	for _, c := range caches {
		out.Caches = append(out.Caches, c.message())
	}
	out.Cache = settings.Settings
	return out, err
}

func (r *request) describe(prefix string) (all []*conclavev1.AppServer, err error) {
	rollouts := map[string]rollout.Servers{}
	for path := range r.tx.View.Scan(prefix, "") {
		x, err := state.Read(r.unguarded(), path, new(peerv1.ServerRecord))
		if err != nil {
			return nil, err
		}
		servers, loaded := rollouts[x.Server.App]
		if !loaded {
			if servers, err = r.rolloutOf(r.unguarded(), x.Server.App); err != nil {
				return nil, err
			}
			rollouts[x.Server.App] = servers
		}
		x.Server.Holding, x.Server.Restarting = servers.IsHolding(x.Server.Id), servers.IsRestarting(x.Server.Id)
		all = append(all, x.Server)
	}
	return all, nil
}
