package kv

import (
	"crypto/x509"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	"github.com/conclave-secrets/conclave/internal/exposure"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// While a rotation sets a new value at its target, both that and the present one may be the one
// that works. So readers can ask for either.
const (
	stageCurrent  = "current"
	stagePending  = "pending"
	stagePrevious = "previous"
)

// rotationWriter is the writer of the versions that a rotation adds.
const rotationWriter = "rotation"

var (
	errStage     = fault.New(fault.Invalid, "the stage must be current, pending or previous")
	errNoPending = fault.New(fault.NotFound, "there is no pending value, because no rotation of this secret is setting one")
)

// pendingPath is where the pending value lies, as a secret with that version alone. No version has
// this name.
func pendingPath(path string) string { return engine.Private + path + "/pending" }

func versionValue(call *engine.Call, n uint32) (*conclavev1.Value, error) {
	out, err := valueOf(call, &conclavev1.GetRequest{Version: n})
	return out.GetValue(), err
}

func hiddenValue(call *engine.Call, n uint32) (*conclavev1.Value, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	i, err := find(e.versions, e.index.Version, n)
	if err != nil {
		return nil, err
	}
	if e.versions[i].kind == none {
		return nil, e.versions[i].readable(n, call.Now)
	}
	v, err := e.valueAt(i)
	return valueIn(v.Object, v.Data), err
}

func loadPending(call *engine.Call, s *secret) (there bool, err error) {
	r, there, err := call.Tx.Get(pendingPath(call.Path))
	if err == nil && there {
		err = s.decode(r.Value)
	}
	return there, err
}

func getPending(call *engine.Call, index *engine.Index) (*conclavev1.GetResponse, error) {
	var s secret
	there, err := loadPending(call, &s)
	if err != nil {
		return nil, err
	}
	if !there {
		return getPendingDraft(call)
	}
	return newAnswer(&s, index, index.Version+1, s.newest, s.value)
}

func pending(call *engine.Call) (*conclavev1.Value, error) {
	var s secret
	if there, err := loadPending(call, &s); err != nil || !there {
		return nil, err
	}
	return valueIn(s.newest.kind == object, s.value), nil
}

func valueIn(object bool, b []byte) *conclavev1.Value {
	if object {
		return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: b}}
	}
	return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: b}}
}

func generate(call *engine.Call, password func() (string, error)) (*conclavev1.Value, error) {
	var s secret
	index, err := load(call, &s)
	if err != nil {
		return nil, err
	}
	if err := s.newest.readable(index.Version, call.Now); err != nil {
		return nil, err
	}
	if s.issuedElsewhere() {
		return nil, fault.New(fault.Precondition, onlyItsIssuer)
	}
	made, err := class.Generate(conclavev1.Class(index.Class), class.Value{Object: s.newest.kind == object, Data: s.value}, password)
	if err != nil {
		return nil, err
	}
	return valueIn(made.Object, made.Data), nil
}

func classValue(call *engine.Call, n uint32) (class.Value, error) {
	read := hiddenValue
	if n == 0 {
		read = versionValue
	}
	v, err := read(call, n)
	if object := v.GetObject(); object != nil {
		return class.Value{Object: true, Data: object}, err
	}
	return class.Value{Data: v.GetBinary()}, err
}

func certificateOf(call *engine.Call, n uint32) (*x509.Certificate, error) {
	v, err := classValue(call, n)
	if err != nil {
		return nil, err
	}
	return class.Leaf(v)
}

func withKeyPair(call *engine.Call, pair *engine.KeyPair) (*conclavev1.Value, error) {
	v, err := classValue(call, 0)
	if err == nil {
		v, err = class.WithKeyPair(v, pair)
	}
	return valueIn(v.Object, v.Data), err
}

func dropPending(call *engine.Call) error {
	_, there, err := call.Tx.Get(pendingPath(call.Path))
	if there {
		call.Tx.Delete(pendingPath(call.Path))
	}
	return err
}

// checkNew rejects a value that replaces nothing. A certificate can be renewed with the same key,
// unless that key has leaked.
func (e *edit) checkNew(value class.Value, compromised bool) error {
	i, found, err := e.earlier(value)
	if err != nil || i < 0 || !compromised && !class.Same(conclavev1.Class_CLASS_UNSPECIFIED, found, value) {
		return err
	}
	return fault.New(fault.Precondition, "the new value has the same secret as version %d; the rotator must create a new one", e.number(i))
}

// propose checks a value as a write does, so that what was set at a target can be promoted.
func propose(call *engine.Call, value *conclavev1.Value, r engine.Rotation) error {
	if value == nil {
		return dropPending(call)
	}
	kind, b, err := checkValue(value)
	if err != nil {
		return err
	}
	e, err := begin(call)
	if err != nil {
		return err
	}
	if e.class() == conclavev1.Class_CLASS_VARIABLES && !r.OneField || e.index.Purge { // the class was set during the rotation
		return fault.New(fault.Precondition, "%s", class.NoRotator)
	}
	if err := e.checkPlain(e.class(), class.Value{Object: kind == object, Data: b}); err != nil {
		return err
	}
	b = e.trim(kind, b)
	if err := e.classify(kind, b, false); err != nil {
		return err
	}
	if err := e.checkFiles(kind, b, r); err != nil {
		return err
	}
	if !r.Restores {
		if err := e.checkNew(class.Value{Object: kind == object, Data: b}, r.Compromised); err != nil {
			return err
		}
	}
	s := secret{newest: version{kind: kind, created: call.Now.UnixMilli()}, value: b}
	call.Tx.Put(pendingPath(call.Path), &engine.Record{Value: s.encode()})
	return nil
}

func promote(call *engine.Call, expires int64, random bool) (uint32, error) {
	var s secret
	there, err := loadPending(call, &s)
	if err == nil && !there {
		err = errNoPending
	}
	if err != nil {
		return 0, err
	}
	e, err := begin(call)
	if err != nil {
		return 0, err
	}
	if expires != 0 && !e.derivedExpiry {
		e.index.Expires = expires
	}
	if call.Caller != exposure.WorkerWriter {
		call.Caller = rotationWriter
	}
	if e.maker = rotated; random {
		e.maker |= generated
	}
	if err := e.dropDrafts(); err != nil { // the readers of the old value could read them too
		return 0, err
	}
	out, err := e.write(s.newest.kind, s.value, nil)
	if err != nil {
		return 0, err
	}
	call.Tx.Delete(pendingPath(call.Path))
	return out.Version.Version, nil
}

func endVersion(call *engine.Call, n uint32) error {
	_, err := alter(call, &conclavev1.VersionsRequest{Versions: []uint32{n}, IgnoreMissing: true}, func(e *edit, i int) (bool, error) {
		if i == len(e.versions)-1 { // the secret was purged and written again, and this is its only value
			return false, nil
		}
		changed, _ := hide(e, i)
		for j := range i {
			if e.versions[j].sameValue(e.versions[i].origin) {
				also, _ := hide(e, j)
				changed = changed || also
			}
		}
		return changed, nil
	})
	return err
}
