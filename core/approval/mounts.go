package approval

import (
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
)

// vacated returns the secrets engine that an operation deletes or moves, or nil. Either frees the
// path for a new mount, which has no requirements.
func (s *Store) vacated(v *state.View, t mount.Target, input proto.Message) (m *mount.Mount, path string) {
	switch in := input.(type) {
	case *conclavev1.DisableMountRequest:
		path = t.Rest
	case *conclavev1.MoveMountRequest:
		path = strings.Trim(in.From, "/")
	default:
		return nil, ""
	}
	if m, rest := s.Mounts.Of(v, path); m != nil && m.Secrets() && rest == "" {
		return m, path
	}
	return nil, ""
}
