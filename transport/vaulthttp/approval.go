package vaulthttp

import (
	"slices"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/engine"
)

// approvalMode returns how the client of a route learns that its request waits for approval.
// Vault's protocol is status 200 with wrap_info. A client that expects no envelope takes that for a
// success, so its request fails instead.
func (s *Server) approvalMode(r *engine.Route) approval.Mode {
	if mode, ok := s.approvalModes.Load(r); ok {
		return mode.(approval.Mode)
	}
	mode := approval.Repeat
	if r.Input != nil && hasEnvelope(r) {
		mode = approval.Wrap
	}
	s.approvalModes.Store(r, mode)
	return mode
}

// unexpected are the responses to changes for which Vault has none.
var unexpected = []protoreflect.FullName{"conclave.v1.WriteMetadataResponse", "conclave.v1.Irrevocable"}

func hasEnvelope(r *engine.Route) bool {
	if r.Verb != engine.Read && slices.Contains(unexpected, r.Answers()) {
		return false
	}
	s := engine.Schema(r, nil)
	if s.Place == engine.InData {
		return len(s.Response.Fields) > 0 || s.Response.Elem != nil
	}
	return s.Place != engine.InBody
}
