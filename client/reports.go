package client

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/phrase"
	"github.com/conclave-secrets/conclave/internal/version"
)

// Servers before 0.7.0 reject a report with a field that they lack. The client then sends it again
// without the fields of the newest release. It remembers nothing, because the next report can reach
// a leader of another version.

// olderReport returns the report to send after an error, or nil if there is none.
func olderReport(in proto.Message, failure error) proto.Message {
	if in == nil || !errors.Is(failure, ErrInvalid) {
		return nil
	}
	newest := ""
	eachAddedField(in.ProtoReflect(), func(_ protoreflect.Message, _ protoreflect.FieldDescriptor, since string) {
		if version.Compare(since, newest) > 0 {
			newest = since
		}
	})
	if newest == "" || !phrase.UnknownField(failure.Error()) {
		return nil
	}
	older := proto.Clone(in)
	eachAddedField(older.ProtoReflect(), func(m protoreflect.Message, f protoreflect.FieldDescriptor, since string) {
		if since == newest {
			m.Clear(f)
		}
	})
	if step, isStep := older.(*conclavev1.ReportStepRequest); isStep {
		noteOmittedLimits(in.(*conclavev1.ReportStepRequest), step)
	}
	return older
}

// eachAddedField visits the fields that are set and have the option (since), at any depth.
func eachAddedField(m protoreflect.Message, visit func(m protoreflect.Message, f protoreflect.FieldDescriptor, since string)) {
	m.Range(func(f protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case f.Message() == nil, f.IsMap():
		case f.IsList():
			for i := range value.List().Len() {
				eachAddedField(value.List().Get(i).Message(), visit)
			}
		default:
			eachAddedField(value.Message(), visit)
		}
		if since := proto.GetExtension(f.Options(), conclavev1.E_Since).(string); since != "" {
			visit(m, f, since)
		}
		return true
	})
}

// noteOmittedLimits uses the two strings that every server stores, so that a proof or check does
// not claim more than the worker has seen.
func noteOmittedLimits(whole, older *conclavev1.ReportStepRequest) {
	if len(older.NotCovered) < len(whole.NotCovered) {
		older.Address = fmt.Sprintf("%.100s (not verified: this server cannot store the limits of the proof)", older.Address)
	}
	if len(older.FormerAcceptedAt) < len(whole.FormerAcceptedAt) {
		older.Failure = cmp.Or(older.Failure, "not verified: a revoked value works at "+strings.Join(whole.FormerAcceptedAt, " and "))
	}
}
