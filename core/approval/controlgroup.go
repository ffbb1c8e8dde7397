package approval

import (
	"cmp"
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// controlGroupRoutes are Vault's API for the same requests.
func (s *Store) controlGroupRoutes() []engine.Route {
	missing := engine.Vault{Missing: engine.BadRequest}
	return []engine.Route{
		forParticipants(engine.Write, "control-group/authorize", "approve a request by its accessor", s.authorize).InVault(missing).Freeing().WithAccess(impact.Grants),
		forParticipants(engine.Write, "control-group/request", "read the status of an approval request by its accessor", s.check).InVault(missing),
		engine.Handle(engine.Read, "config/control-group", "read the maximum TTL of approval requests", readConfig),
		engine.Handle(engine.Write, "config/control-group", "set the maximum TTL of approval requests", writeConfig),
		engine.Handle(engine.Delete, "config/control-group", "reset the maximum TTL of approval requests", deleteConfig),
	}
}

func (s *Store) authorize(ctx context.Context, call *engine.Call, in *conclavev1.ControlGroupRequest) (*conclavev1.ControlGroupAuthorized, error) {
	r, err := s.decide(ctx, call, in.Accessor, new(conclavev1.ApprovalDecision))
	return &conclavev1.ControlGroupAuthorized{Approved: r.GetState() == approved}, err
}

func (s *Store) check(ctx context.Context, call *engine.Call, in *conclavev1.ControlGroupRequest) (*conclavev1.ControlGroupStatus, error) {
	e, err := s.visible(ctx, call, in.Accessor)
	if err != nil {
		return nil, err
	}
	r, err := e.status()
	if err = cmp.Or(err, e.checkOpen()); err != nil {
		return nil, err
	}
	out := &conclavev1.ControlGroupStatus{
		Approved: r.State == approved, RequestPath: r.Path, RequestEntity: &conclavev1.ControlGroupEntity{Id: r.Requester.EntityId, Name: r.Requester.Name},
	}
	for _, d := range r.Decisions {
		out.Authorizations = append(out.Authorizations, &conclavev1.ControlGroupAuthorization{EntityId: d.EntityId, EntityName: d.Name})
	}
	if r.Operation != string(engine.Read) {
		call.Warn("This is a %s request. Read sys/approvals/%s to see its input.", r.Operation, r.Id)
	}
	return out, nil
}

func readConfig(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.ControlGroupConfig, error) {
	return state.Read(state.Whole(call.Tx), configPath, new(conclavev1.ControlGroupConfig))
}

func writeConfig(_ context.Context, call *engine.Call, in *conclavev1.ControlGroupConfig) (*conclavev1.Nothing, error) {
	if _, err := engine.TTL(in.MaxTtl, maxTTL, maxTTL); err != nil {
		return nil, err
	}
	return new(conclavev1.Nothing), state.Write(state.Whole(call.Tx), configPath, in, 0)
}

func deleteConfig(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
	state.Whole(call.Tx).Delete(configPath)
	return in, nil
}
