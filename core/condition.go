package core

import (
	"cmp"
	"context"
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A write can require that its object is new, or is as the caller has read it
// (docs/internals/design/requests.md#conditional-writes).

// conditional returns the input of an operation if it has a condition, and otherwise nil.
func (op *Op) conditional() *conclavev1.CallRequest {
	if in, ok := op.Input.(*conclavev1.CallRequest); ok && (in.MustBeNew || len(in.Expected) > 0) {
		return in
	}
	return nil
}

// handleIfMet runs a route, and fails if the operation has a condition that the state does not
// meet. The route's own error takes precedence, because some routes authorize the caller
// themselves, and a condition must tell nothing to a caller whom they reject.
func (c *call) handleIfMet(ctx context.Context, a *attempt, op *Op, call *engine.Call) (proto.Message, error) {
	out, err := c.handle(ctx, a, op.target, call, op.message())
	condition := op.conditional()
	if err != nil || condition == nil {
		return out, err
	}
	before := a.tx.View.Begin(true) // without the route's changes
	if condition.MustBeNew {
		err = c.checkNew(ctx, a, op, *call, before)
	}
	if err == nil && len(condition.Expected) > 0 {
		err = c.checkExpected(ctx, a, op, *call, before)
	}
	if err != nil {
		return nil, err
	}
	a.tx.Need(before.Reads())
	a.tx.GuardWritten()
	return out, nil
}

func (c *call) checkNew(ctx context.Context, a *attempt, op *Op, call engine.Call, before *state.Tx) (err error) {
	m, route, exists := op.target.Mount, op.target.Route, false
	call.Tx = before.Below(m.Prefix)
	switch {
	case !m.Creates(route):
		return fault.New(fault.Invalid, "%s %s does not create an object; check the path and the name", op.Verb, op.Path)
	case route.NamesExisting != nil:
		if exists, err = route.NamesExisting(&call, op.message()); exists && err == nil {
			return fault.New(fault.AlreadyExists, "nothing was saved, because the name or ID already exists in %s; edit that object, or choose another name", op.Path)
		}
	case route.Exists != nil:
		exists, err = route.Exists(&call)
	default:
		_, err = c.readObject(ctx, a, op, call)
		if fault.Is(err, fault.NotFound) {
			return nil
		}
		exists = true
	}
	if exists && err == nil {
		return fault.New(fault.AlreadyExists, "nothing was saved, because %s already exists; edit it, or choose another name", op.Path)
	}
	return err
}

func (c *call) checkExpected(ctx context.Context, a *attempt, op *Op, call engine.Call, before *state.Tx) error {
	reader := op.target.Mount.Reader(op.target.Route)
	if op.Verb != engine.Write || reader == nil || c.core.mounts.ReturnsSecret(reader) {
		return fault.New(fault.Invalid, "%s %s cannot expect values, which only a write of readable settings can", op.Verb, op.Path)
	}
	expected := op.conditional().Expected
	if err := op.target.Route.CheckLimits(expected); err != nil {
		return err
	}
	call.Tx = before.Below(op.target.Mount.Prefix)
	object, err := c.readObject(ctx, a, op, call)
	if fault.Is(err, fault.NotFound) {
		return fault.New(fault.Conflict, "nothing was saved, because %s was deleted after you read it; create it again if you need it", op.Path)
	} else if err != nil {
		return err
	}
	stored, err := c.core.Encode(object)
	if err != nil {
		return err
	}
	changed, err := changedFields(expected, stored)
	if len(changed) > 0 {
		return fault.New(fault.Conflict, "nothing was saved, because %s has changed since you read it (%s); read it again, and repeat your change",
			op.Path, strings.Join(changed, ", "))
	}
	return err
}

// readObject runs the read of a write's path. The caller needs the permission for it, because the
// outcome reveals what is stored. Whatever the read changes is discarded with the call.
func (c *call) readObject(ctx context.Context, a *attempt, write *Op, call engine.Call) (proto.Message, error) {
	read := &Op{Verb: engine.Read, Path: write.Path, Input: new(conclavev1.CallRequest)}
	if _, _, err := c.authorize(a, read); err != nil {
		return nil, err
	}
	if len(read.controls) > 0 {
		return nil, fault.New(fault.Denied, "reading %s requires approval, so a write cannot depend on it; use 'conclave write', which sends no condition", read.Path)
	}
	target := write.target
	target.Route = target.Mount.Reader(target.Route)
	in, err := read.decode(target.Route)
	if err != nil {
		return nil, err
	}
	call.Route, call.Warnings, call.Facts, call.Uses = target.Route, nil, nil, nil
	return c.handle(ctx, a, target, &call, in)
}

// changedFields returns the stored fields that are expected with another value. A null stands for a
// field that is missing.
func changedFields(expected, stored []byte) (names []string, err error) {
	var want, have map[string]any
	if cmp.Or(json.Unmarshal(expected, &want), json.Unmarshal(stored, &have)) != nil {
		return nil, fault.New(fault.Invalid, "the expected values must be a JSON object")
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if !reflect.DeepEqual(want[name], have[name]) {
			names = append(names, name)
		}
	}
	return names, nil
}
