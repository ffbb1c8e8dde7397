package kv

import (
	"cmp"
	"context"
	"fmt"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/fault"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
)

func put(_ context.Context, call *engine.Call, in *conclavev1.PutRequest) (*conclavev1.PutResponse, error) {
	return putWith(call, in, nil)
}

func putWith(call *engine.Call, in *conclavev1.PutRequest, references *[]byte) (*conclavev1.PutResponse, error) {
	kind, value, err := checkValue(in.Value)
	if err != nil {
		return nil, err
	}
	e, err := beginAny(call)
	if err != nil {
		return nil, err
	}
	if err := e.compare(in.CheckAndSet); err != nil {
		return nil, err
	}
	if e.nextReferences = references; in.Generated {
		e.maker = generated
	}
	if in.Changed.IsValid() {
		e.made = in.Changed.AsTime().UnixMilli()
	}
	return e.write(kind, value, in.Metadata)
}

func patch(_ context.Context, call *engine.Call, in *conclavev1.PatchRequest) (*conclavev1.PutResponse, error) {
	if err := checkObject(in.MergePatch); err != nil {
		return nil, err
	}
	e, err := begin(call)
	if err != nil {
		return nil, err
	}
	if err := e.compare(in.CheckAndSet); err != nil {
		return nil, err
	}
	if len(e.versions) == 0 {
		return nil, errNoValue
	}
	if err := e.newest.readable(e.index.Version, call.Now); err != nil {
		return nil, e.unreadable(err, e.index.Version, e.newest)
	}
	if e.newest.kind != object {
		return nil, fault.New(fault.Precondition, "the latest version is raw bytes, and only JSON objects can be patched; write a complete new version")
	}
	if err := e.checkPatch(in.MergePatch); err != nil {
		return nil, err
	}
	merged := jsonobject.Merge(e.value, in.MergePatch)
	if err := checkObject(merged); err != nil {
		return nil, fault.Wrap(err, fault.Invalid, "the patched secret would exceed the maximum size")
	}
	if in.Generated {
		e.maker = generated
	}
	return e.write(object, merged, nil)
}

// checkValue refuses what is too large before anything looks at it more closely.
func checkValue(v *conclavev1.Value) (kind, []byte, error) {
	switch v := v.GetKind().(type) {
	case *conclavev1.Value_Binary:
		return binary, v.Binary, checkSize(v.Binary)
	case *conclavev1.Value_Object:
		return object, v.Object, checkObject(v.Object)
	}
	return none, nil, fault.New(fault.Invalid, "the value is missing; provide bytes or a JSON object")
}

func checkSize(value []byte) error {
	if len(value) > MaxValue {
		return fault.New(fault.Invalid, "the value has %d bytes; the limit is %d (1 MiB)", len(value), MaxValue)
	}
	return nil
}

func checkObject(value []byte) error {
	if err := checkSize(value); err != nil {
		return err
	}
	return jsonobject.Check(value)
}

// compare refuses a write that was made for another version than the current one. Its errors begin
// as Vault's do. Clients of Vault's API get no advice, because some match the end of the message.
func (e *edit) compare(want *uint32) error {
	const differs = "check-and-set parameter did not match the current version"
	reject := func(kind fault.Kind, message, advice string, args ...any) error {
		if !e.call.VaultAPI {
			message += ": " + fmt.Sprintf(advice, args...)
		}
		return fault.New(kind, "%s", message)
	}
	switch {
	case want == nil && (e.casRequired || e.config.CasRequired):
		return reject(fault.Precondition, "check-and-set parameter required for this call", "specify the current version, which is %d", e.index.Version)
	case want == nil || *want == e.index.Version:
		return nil
	case *want == 0:
		return reject(fault.Conflict, differs, "the secret exists, and the current version is %d", e.index.Version)
	}
	return reject(fault.Conflict, differs, "the current version is %d, not %d; read it and try again", e.index.Version, *want)
}

func (e *edit) trim(kind kind, value []byte) []byte {
	return class.Trim(conclavev1.Class(e.index.Class), class.Value{Object: kind == object, Data: value})
}

// checkPlain rejects a write after which rotations would no longer replace a plain string. Version
// 0.2.0 accepted it for secrets that had no class and were not imported.
func (e *edit) checkPlain(before conclavev1.Class, value class.Value) error {
	const noClass, variables = conclavev1.Class_CLASS_UNSPECIFIED, conclavev1.Class_CLASS_VARIABLES
	if e.class() == variables || e.class() == noClass && e.maker&generated == 0 || len(e.versions) == 0 {
		return nil
	}
	current, err := e.valueAt(len(e.versions) - 1)
	if err != nil || !class.Extends(current, value) {
		return err
	}
	custom, err := decodeCustom(e.custom)
	if err != nil || !class.IsSingle(before) && custom.GetFields()[content.OriginKey] == "" {
		return err
	}
	return fault.New(fault.Invalid, `this secret is a plain string in the field "value"; replace that field instead of adding another`)
}

// write adds a version once it fits the secret's metadata, as changed by meta.
func (e *edit) write(kind kind, value []byte, meta *conclavev1.Metadata) (*conclavev1.PutResponse, error) {
	before := e.class()
	if err := e.describe(meta); err != nil {
		return nil, err
	}
	if err := e.checkPlain(before, class.Value{Object: kind == object, Data: value}); err != nil {
		return nil, err
	}
	value = e.trim(kind, value)
	if meta.GetExpires() == nil {
		if err := e.clearDeadline(class.Value{Object: kind == object, Data: value}); err != nil {
			return nil, err
		}
	}
	if err := e.classify(kind, value, meta.GetExpires() != nil); err != nil {
		return nil, err
	}
	if err := e.add(kind, value); err != nil {
		return nil, err
	}
	e.save()
	var out struct {
		conclavev1.PutResponse
		version described
	}
	out.Version = out.version.set(e.index.Version, e.versions[len(e.versions)-1])
	if out.Warning = class.Warning(conclavev1.Class(e.index.Class), class.Value{Object: kind == object, Data: value}); out.Warning != "" {
		e.call.Warn("%s", out.Warning)
	}
	out.Warning = cmp.Or(e.warning, out.Warning)
	var err error
	out.CustomMetadata, err = decodeCustom(e.custom)
	return &out.PutResponse, err
}
