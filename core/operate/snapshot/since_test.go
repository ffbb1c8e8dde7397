package snapshot

import (
	"context"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Each error of a look at the rights of the archive was taken for "there is no such thing". So
// somebody who was shut out came back when the leader changed at that moment.
func TestRestoreStopsWhenItCannotLook(t *testing.T) {
	for _, path := range []string{"identity/entity/name/bob", "sys/auth/old"} {
		for kind, stops := range map[fault.Kind]bool{fault.Unavailable: true, fault.Exhausted: true, fault.Denied: true, fault.NotFound: false} {
			b := &restoration{request: &Request{Do: func(context.Context, string, engine.Verb, string, proto.Message, func(*state.Tx) error) error {
				return fault.New(kind, "so it is")
			}}}
			if _, err := b.undo(t.Context(), &conclavev1.SnapshotChange{Verb: "delete", Path: path}); stops != (err != nil) {
				t.Errorf("%s, when the answer is %v: %v", path, kind, err)
			}
		}
	}
}

// The entity into which another was merged was disabled, and nothing told of the other one, which
// the archive still has.
func TestMergedEntitiesAreNamed(t *testing.T) {
	b := &restoration{request: &Request{Do: func(context.Context, string, engine.Verb, string, proto.Message, func(*state.Tx) error) error {
		return nil
	}}}
	c := &conclavev1.SnapshotChange{Verb: "write", Path: "identity/entity/merge", Named: []string{"to"}}
	if note, err := b.undo(t.Context(), c); err != nil || !strings.Contains(note, "review the entities") {
		t.Errorf("it says %q, %v", note, err)
	}
}
