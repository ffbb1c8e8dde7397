package kv

import (
	"cmp"
	"context"
	"errors"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func remove(_ context.Context, call *engine.Call, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	return alter(call, in, hide)
}

func hide(e *edit, i int) (changed bool, err error) {
	v := &e.versions[i]
	if v.kind == none || v.gone(e.call.Now) {
		return false, nil
	}
	v.deleted, v.planned = e.call.Now.UnixMilli(), false
	return true, nil
}

// restore also cancels a planned deletion.
func restore(_ context.Context, call *engine.Call, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	return alter(call, in, func(e *edit, i int) (bool, error) {
		v := &e.versions[i]
		if v.kind == none && in.IgnoreMissing {
			return false, nil
		}
		if v.kind == none {
			return false, fault.New(fault.Precondition, "version %d is destroyed and cannot be undeleted", e.number(i))
		}
		was := v.deleted
		v.deleted, v.planned = 0, false
		return was != 0, nil
	})
}

func destroy(_ context.Context, call *engine.Call, in *conclavev1.VersionsRequest) (*conclavev1.VersionsResponse, error) {
	var destroyed []string
	out, err := alter(call, in, func(e *edit, i int) (bool, error) {
		had := e.storedNumbers(i, i+1)
		destroyed = append(destroyed, had...)
		return len(had) > 0, e.destroy(i)
	})
	call.AuditList(factDestroyed, destroyed)
	return out, err
}

const factDestroyed = "destroyed_versions"

// storedNumbers returns the numbers of the versions in a range of indexes that still have a value.
func (e *edit) storedNumbers(from, to int) (numbers []string) {
	for i := from; i < to; i++ {
		if e.versions[i].kind != none {
			numbers = append(numbers, strconv.FormatUint(uint64(e.number(i)), 10))
		}
	}
	return numbers
}

// alter changes each version that a request names. Nothing is written when change reports each time
// that all is as it should be.
func alter(call *engine.Call, in *conclavev1.VersionsRequest, change func(e *edit, i int) (bool, error)) (*conclavev1.VersionsResponse, error) {
	e, err := begin(call)
	if errors.Is(err, engine.ErrNoSecret) && in.IgnoreMissing {
		return new(conclavev1.VersionsResponse), nil
	}
	if err != nil {
		return nil, err
	}
	named, err := e.named(in)
	if errors.Is(err, errNoValue) && in.IgnoreMissing {
		return new(conclavev1.VersionsResponse), nil
	}
	if err != nil {
		return nil, err
	}
	if err := e.trace(); err != nil { // a destroyed version can no longer be compared
		return nil, err
	}
	changed := false
	for _, i := range named {
		did, err := change(e, i)
		if err != nil {
			return nil, err
		}
		changed = changed || did
	}
	if changed {
		e.save()
	}
	return &conclavev1.VersionsResponse{}, nil
}

func purge(_ context.Context, call *engine.Call, _ *conclavev1.PurgeRequest) (*conclavev1.PurgeResponse, error) {
	e, err := begin(call)
	if err != nil {
		return nil, err
	}
	call.AuditList(factDestroyed, e.storedNumbers(0, len(e.versions)))
	for i := range e.versions {
		if err := e.destroy(i); err != nil {
			return nil, err
		}
	}
	e.cancelPurge()
	if err := cmp.Or(dropPending(call), e.dropDrafts()); err != nil {
		return nil, err
	}
	if _, marked, err := call.Tx.Get(destroyedPath(call.Path)); err != nil {
		return nil, err
	} else if marked {
		call.Tx.Delete(destroyedPath(call.Path))
	}
	call.Tx.Delete(call.Path)
	return &conclavev1.PurgeResponse{}, nil
}
