package approle

import (
	"context"
	"maps"
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/schema"
)

// properties are fields of a role that have paths of their own, so that policies can give them away
// one by one.
var properties = map[string]protoreflect.Name{
	"policies": "token_policies", "period": "token_period", "token-ttl": "token_ttl", "token-max-ttl": "token_max_ttl",
	"token-bound-cidrs": "token_bound_cidrs", "bind-secret-id": "bind_secret_id", "secret-id-ttl": "secret_id_ttl",
	"secret-id-num-uses": "secret_id_num_uses", "secret-id-bound-cidrs": "secret_id_bound_cidrs",
}

func propertyRoutes() (routes []engine.Route) {
	for _, path := range slices.Sorted(maps.Keys(properties)) {
		name := properties[path]
		field := new(conclavev1.AppRole).ProtoReflect().Descriptor().Fields().ByName(name)
		// only leaves the one field of a role.
		only := func(r *conclavev1.AppRole) *conclavev1.AppRole {
			one := &conclavev1.AppRole{Given: []string{string(name)}}
			if m := r.ProtoReflect(); m.Has(field) {
				one.ProtoReflect().Set(field, m.Get(field))
			}
			return one
		}
		read := func(ctx context.Context, call *engine.Call, in *conclavev1.AppRoleRequest) (*conclavev1.AppRole, error) {
			r, err := readRole(ctx, call, in)
			if err != nil {
				return nil, err
			}
			return only(r), nil
		}
		write := func(ctx context.Context, call *engine.Call, in *conclavev1.AppRole) (*conclavev1.AppRoleEmpty, error) {
			if _, err := find(call.Tx, call.Path); err != nil {
				return nil, err
			}
			if err := engine.CheckOnly(in, name); err != nil {
				return nil, err
			}
			return writeRole(ctx, call, only(in))
		}
		reset := func(ctx context.Context, call *engine.Call, _ *conclavev1.AppRoleRequest) (*conclavev1.AppRoleEmpty, error) {
			return write(ctx, call, only(usual))
		}
		routes = append(routes,
			engine.Handle(engine.Read, "role/+/"+path, "read "+string(name)+" of a role", read).Returns(schema.Just(string(name))),
			engine.Handle(engine.Write, "role/+/"+path, "update "+string(name)+" of a role", write).Accepts(schema.Just(string(name))),
			engine.Handle(engine.Delete, "role/+/"+path, "reset "+string(name)+" of a role to the default", reset),
		)
	}
	return routes
}
