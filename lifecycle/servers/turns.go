package servers

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/lifecycle/rollout"
)

const failed = "failed"

// results translates those of a TurnRequest.
var results = map[string]string{"ok": turn.Passed, failed: turn.Failed, "already-failing": turn.Unhealthy}

// rolloutOf loads the rollout of an app, with the failures that only format 5 has recorded.
func (r *request) rolloutOf(tx *state.Tx, app string) (rollout.Servers, error) {
	servers, err := r.Rollouts.Servers(tx, r.call.Now, app)
	if err != nil {
		return servers, err
	}
	for path, index := range tx.View.Scan(serversPrefix+app+"/", "") {
		if index.Version == 0 {
			continue
		}
		x, err := state.Read(tx, path, new(peerv1.ServerRecord))
		if err != nil {
			return servers, err
		}
		if len(x.Attempted) > 0 {
			servers.AddStop(x.Server, x.Attempted)
		}
	}
	return servers, nil
}

// turn passes the request of an adopted server to the app's rollout. The server's record keeps only
// what the list of servers shows of the last restart.
func (s *Store) turn(ctx context.Context, call *engine.Call, in *conclavev1.TurnRequest) (*conclavev1.Turn, error) {
	r, err := s.begin(ctx, call)
	if err != nil {
		return nil, err
	}
	x, err := r.ownServer()
	if err = cmp.Or(err, engine.CheckLine("detail", in.Detail, maxText)); err != nil {
		return nil, err
	}
	if in.Result != "" && results[in.Result] == "" {
		return nil, fault.New(fault.Invalid, "result must be ok, failed or already-failing")
	}
	own, err := r.asProgram(x)
	if err != nil {
		return nil, err
	}
	servers, err := r.rolloutOf(r.tx, r.id)
	if err != nil {
		return nil, err
	}
	if in.Result == "" {
		return r.takeTurn(servers, own, x)
	}
	call.Audit("restart_result", in.Result)
	servers.End(own, results[in.Result], in.Detail)
	x.Attempted = nil
	x.Applied, x.Began = cmp.Or(x.Began, call.Now.Unix()), 0
	x.Server.Result, x.Server.Detail, x.Server.Finished = in.Result, in.Detail, timestamppb.New(call.Now)
	return new(conclavev1.Turn), cmp.Or(servers.Save(), r.saveServer(x))
}

func (r *request) takeTurn(servers rollout.Servers, own rollout.Server, x *peerv1.ServerRecord) (*conclavev1.Turn, error) {
	t, begins := servers.Take(own)
	if t.Granted {
		r.call.Audit("turn", "granted")
	}
	if err := servers.Save(); err != nil || !begins {
		return t, err
	}
	x.Attempted, x.Server.Result, x.Server.Detail, x.Server.Finished, x.Began = nil, "", "", nil, r.call.Now.Unix()
	return t, r.saveServer(x)
}

func (r *request) asProgram(x *peerv1.ServerRecord) (own rollout.Server, err error) {
	own = rollout.Server{Host: x.Server.Host, Cached: map[string]uint32{}, Applied: time.Unix(x.Applied, 0)}
	if own.Program, err = r.Readers.OwnProgram(r.ctx, r.call, "adopted"); err != nil {
		return own, err
	}
	caches, err := cachesBelow(r.tx.View, cachesPrefix+r.id+"/"+x.Server.Id+"/", r.call.Now)
	if len(caches) > 0 {
		last := slices.MaxFunc(caches, func(a, b Cache) int { return a.Cache.CheckedIn.AsTime().Compare(b.Cache.CheckedIn.AsTime()) })
		for secret, cached := range last.Secrets {
			own.Cached[secret] = cached.Lowest
		}
	}
	return own, err
}
