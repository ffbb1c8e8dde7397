package core

import (
	"context"
	"errors"
	"path"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// This file serves the clients that know no references. See
// docs/internals/design/secrets.md#references-for-vault-clients.

// resolveReferences adds the values of its references and shared sets to the response of a KV read.
func (c *call) resolveReferences(ctx context.Context, a *attempt, op *Op, out proto.Message) error {
	stored, _ := out.(*conclavev1.GetResponse)
	if len(stored.GetReferences()) == 0 {
		return nil
	}
	read := func(p reference.Place) (reference.Content, error) { return c.readTarget(ctx, a, op, p) }
	values := map[string]string{}
	for v := range reference.EnvironmentOf(c.secretAt(a, op.target), reference.Layers{Service: reference.ContentOf(stored)}, read).Variables() {
		if v.Err != nil {
			return unresolved(v.Err)
		}
		if v.Reference || v.Set != "" {
			values[v.Name] = v.Value
		}
	}
	resolved, err := plainjson.Marshal(values)
	stored.Value = &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: object.Merge(stored.Value.GetObject(), resolved)}}
	return err
}

func (c *call) secretAt(a *attempt, t mount.Target) reference.Place {
	return reference.Place{Mount: c.core.mounts.PathOf(a.tx.View, t.Mount.Prefix), Path: t.Rest}
}

// unresolved is never NotFound, which clients would take for the deletion of the secret that they
// read.
func unresolved(failure error) error {
	kind := fault.Precondition
	if cause, ok := errors.AsType[*fault.Error](failure); ok && cause.Kind != fault.NotFound {
		kind = cause.Kind
	}
	return fault.Wrap(failure, kind, "%s; to examine all references, see 'conclave env check --help'", failure)
}

// readTarget runs the read of a target like one that the caller has sent, and adds it to the
// implied requests of an operation.
func (c *call) readTarget(ctx context.Context, a *attempt, op *Op, p reference.Place) (reference.Content, error) {
	if p.Issued() {
		return reference.Content{}, errors.New("a role issues credentials only to 'conclave run' and the agent")
	}
	one := &Op{Verb: engine.Read, Path: p.APIPath(), Input: new(conclavev1.GetRequest), ofTarget: true}
	if p.Static {
		one.Input = new(conclavev1.CallRequest)
	}
	out, err := c.operate(ctx, a, one)
	if err != nil || a.outcome != outcomeDone {
		return reference.Content{}, err
	}
	one.about.Mount, one.about.MountType = p.Mount+"/", one.Mount
	op.implied = append(op.implied, implied{one, out})
	if stored, inKV := out.(*conclavev1.GetResponse); inKV {
		return reference.ContentOf(stored), nil
	}
	credential, err := c.core.Encode(out)
	return reference.Content{Fields: dotenv.Fields(credential)}, err
}

// withoutResolved returns a write without the fields that repeat what a read has resolved, or nil
// if it has none. It compares only what the caller can read. Another value for the variable of a
// shared set is an error, because it can be an outdated one that would override the set.
func (c *call) withoutResolved(a *attempt, t mount.Target, input proto.Message) (proto.Message, error) {
	put, ok := input.(*conclavev1.PutRequest)
	if !ok || path.Base(t.Rest) != reference.Config {
		return nil, nil
	}
	q := c.core.variables.As(a.tx, a.now, c.identity, a.from, c.request.Remote)
	content, err := q.Content(c.secretAt(a, t))
	if err != nil || len(content.References) == 0 {
		return nil, nil
	}
	given, repeated := dotenv.Fields(put.Value.GetObject()), map[string]any{}
	for _, v := range q.Resolve(c.secretAt(a, t), content) {
		text, has := given[v.Name]
		if !has || v.Err != nil || v.Issued() {
			continue
		}
		isInherited := v.Set != "" && c.request.overVaultAPI()
		isOwnReference := v.Set == "" && v.Reference
		switch {
		case text == v.Value && (isInherited || isOwnReference):
			repeated[v.Name] = nil
		case isInherited:
			return nil, fault.New(fault.Invalid, "%s comes from the shared set %s, and has another value there; to override it, use a patch, or see 'conclave env set --help'", v.Name, v.Set)
		}
	}
	removal, err := plainjson.Marshal(repeated)
	if err != nil || len(repeated) == 0 || object.Check(put.Value.GetObject()) != nil {
		return nil, nil
	}
	put = proto.CloneOf(put)
	put.Value.Kind = &conclavev1.Value_Object{Object: object.Merge(put.Value.GetObject(), removal)}
	return put, nil
}
