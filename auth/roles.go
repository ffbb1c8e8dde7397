package auth

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Roles are what a method keeps by name, a record each: its roles, or likewise its users or lists.
// Its methods are the handlers that need to know no more of them.
type Roles[Request, Role, Empty proto.Message] struct {
	// Prefix is where the records are, such as "role/", and Kind is what errors call one of them.
	Prefix, Kind string
}

// Exists is for the route that writes one of them.
func (r *Roles[_, _, _]) Exists(call *engine.Call) (bool, error) {
	_, ok, err := call.Tx.Get(r.Prefix + call.Path)
	return ok, err
}

// List answers the names.
func (r *Roles[_, _, _]) List(_ context.Context, call *engine.Call, in *conclavev1.NamesRequest) (*conclavev1.NameList, error) {
	return engine.PageOfNames(in, Keys(call.Tx, r.Prefix)), nil
}

// Read answers the record.
func (r *Roles[Request, Role, _]) Read(_ context.Context, call *engine.Call, _ Request) (Role, error) {
	role, ok, err := Read(call.Tx, r.Prefix+call.Path, empty[Role]())
	if err == nil && !ok {
		err = fault.New(fault.NotFound, "there is no such %s", r.Kind)
	}
	return role, err
}

// Delete removes the record, which must be there.
func (r *Roles[Request, _, Empty]) Delete(_ context.Context, call *engine.Call, _ Request) (Empty, error) {
	if _, ok, err := call.Tx.Get(r.Prefix + call.Path); err != nil || !ok {
		return empty[Empty](), fault.Wrap(err, fault.NotFound, "there is no such %s", r.Kind)
	}
	call.Tx.Delete(r.Prefix + call.Path)
	return empty[Empty](), nil
}

func empty[T proto.Message]() T {
	var none T
	return none.ProtoReflect().New().Interface().(T)
}
