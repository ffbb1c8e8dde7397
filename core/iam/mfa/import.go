package mfa

import (
	"cmp"
	"context"
	"crypto/subtle"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Import stores an enrollment from Vault, and returns its record. Replace says that the present one
// was imported too.
func (s *Store) Import(call *engine.Call, in *conclavev1.ImportEnrollment, replace bool) ([]string, error) {
	tx := state.Whole(call.Tx)
	m, e, err := s.resolve(tx, &conclavev1.MFAEntityRequest{MethodId: in.MethodId, EntityId: in.EntityId})
	if err != nil {
		return nil, err
	}
	r := &peerv1.MFAEnrollment{
		Secret: in.Secret, Algorithm: cmp.Or(in.Algorithm, m.Algorithm), Digits: cmp.Or(in.Digits, m.Digits), Period: cmp.Or(int64(in.PeriodSeconds), int64(m.Period)),
	}
	if err := keyOf(m, r).Check(); err != nil {
		return nil, err
	}
	path := cmp.Or(findEnrollment(tx, e, m.Id), enrollmentPath(e.ID, m.Id))
	switch before, err := state.Read(tx, path, new(peerv1.MFAEnrollment)); {
	case err != nil:
		return nil, err
	case subtle.ConstantTimeCompare(before.Secret, r.Secret) == 1:
		r.Used = before.Used
	case len(before.Secret) > 0 && !replace:
		return nil, fault.New(fault.AlreadyExists, "the entity has enrolled in this cluster")
	}
	return []string{path}, state.Write(tx, path, r, 0)
}

// CreateImported carries out an authorized engine.ImpliedRequest that creates a method.
func CreateImported(ctx context.Context, call *engine.Call, input proto.Message) (proto.Message, error) {
	return createMethod(ctx, call, input.(*conclavev1.MFAMethod))
}
