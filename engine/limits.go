package engine

import (
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
)

var (
	defaultLimits   = object.Size{Depth: object.MaxDepth, Fields: object.MaxFields, Items: object.MaxItems}
	anonymousLimits = object.Size{Depth: object.MaxDepth, Fields: 1000, Items: 2000}
	// reportLimits have room for the 1,000 secrets of a program, server or cache.
	reportLimits = object.Size{Depth: object.MaxDepth, Fields: 5000, Items: 2000}
	// variableLimits have room for the name of each variable of an environment.
	variableLimits = object.Size{Depth: object.MaxDepth, Fields: anonymousLimits.Fields, Items: object.MaxFields}
	// batchLimits have room for 10,000 transit items or 5,000 findings with all their fields.
	batchLimits = object.Size{Depth: object.MaxDepth, Fields: object.MaxItems, Items: object.MaxItems}
	// valueLimits apply to secret values, which are stored without being decoded.
	valueLimits = object.Size{Depth: object.MaxDepth, Fields: object.MaxFields, Items: 1_000_000}
)

const (
	// maxAnonymousInput is four times the largest credential, a JWT of 64 KiB.
	maxAnonymousInput = 256 << 10
	// envelopeFields is the allowance for the options and metadata around a KV value.
	envelopeFields = 1000
)

// CheckLimits rejects JSON input that is too large to decode. Call it before Known and Decode.
func (r *Route) CheckLimits(text []byte) error {
	if r.Anonymous && len(text) > maxAnonymousInput {
		return fault.New(fault.Invalid, "a request to an unauthenticated endpoint is limited to %d bytes", maxAnonymousInput)
	}
	size := object.Measure(text)
	// No route has lower limits, so most requests need no further check.
	err := size.Within(anonymousLimits)
	if err == nil || r.Anonymous {
		return err
	}
	in := r.Input()
	if r.Open {
		switch in.(type) {
		case *conclavev1.ConfirmInstanceRequest, *conclavev1.ReportServerRequest, *conclavev1.CheckInRequest:
			return size.Within(reportLimits)
		case *conclavev1.ChangeVariablesRequest, *conclavev1.ProposeVariablesRequest, *conclavev1.ChangePreviewRequest:
			if size.Items > variableLimits.Items {
				return fault.New(fault.Invalid, "a request can change at most %d variables", variableLimits.Items)
			}
			return size.Within(variableLimits)
		}
		return err
	}
	switch in.(type) {
	case *conclavev1.PutRequest, *conclavev1.PatchRequest:
		size.Depth, size.Fields = size.Depth-1, size.Fields-envelopeFields // the engine checks the value exactly
		return size.Within(valueLimits)
	case *conclavev1.Json:
		return size.Within(valueLimits)
	}
	if hasMessageList(in) {
		return size.Within(batchLimits)
	}
	return size.Within(defaultLimits)
}

func hasMessageList(m proto.Message) bool {
	fields := m.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if f := fields.Get(i); f.IsList() && f.Message() != nil {
			return true
		}
	}
	return false
}

// expansion is the size of an input after the conversion of its loose forms. CheckLimits cannot see
// the lists and objects that are written inside strings.
type expansion object.Size

func (e *expansion) add(value []byte) error {
	s := object.Measure(value)
	*e = expansion{Depth: max(e.Depth, s.Depth), Fields: e.Fields + s.Fields, Items: e.Items + s.Items}
	return object.Size(*e).Within(batchLimits)
}
