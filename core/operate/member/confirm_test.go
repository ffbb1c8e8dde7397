package member

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
)

// keyedHost is an askingHost that can be sealed.
type keyedHost struct {
	askingHost
	sealed  error
	servers []cluster.Server
}

type listingNode struct {
	domain.Node
	servers []cluster.Server
}

func (n listingNode) Servers() []cluster.Server { return n.servers }

func (h keyedHost) Node() domain.Node { return listingNode{servers: h.servers} }

func (h keyedHost) Use() (func(), error) { return func() {}, h.sealed }

func TestConfirmApplied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h, began := keyedHost{askingHost: newAskingHost(t)}, time.Now()
		h.responders["b-works"] = func(context.Context) (proto.Message, error) { // it applies one entry a second
			return &conclavev1.NodeStatus{Revision: uint64(time.Since(began) / time.Second)}, nil
		}
		if nodes := ConfirmApplied(t.Context(), h, 2); !slices.Equal(nodes.Confirmed, []string{"b-works", "c-sealed"}) || len(nodes.Unconfirmed) != 4 {
			t.Errorf("with a node that catches up: %v", nodes)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var reasons []Failure
		for _, missing := range ConfirmApplied(ctx, h, 100).Unconfirmed {
			reasons = append(reasons, Failure(missing.Reason))
		}
		if want := []Failure{Unreachable, Behind, TooOld, TooOld, Unreachable}; !slices.Equal(reasons, want) || ctx.Err() != nil {
			t.Errorf("the reasons are %q, want %q; the caller's context has the error %v", reasons, want, ctx.Err())
		}

		h.servers = []cluster.Server{{ID: "b-works.1", Outdated: true}, {ID: "c-sealed.1", Outdated: true}}
		if nodes := ConfirmApplied(t.Context(), h, 2); !slices.Equal(nodes.Confirmed, []string{"c-sealed"}) {
			t.Errorf("with outdated nodes: %v", nodes)
		}

		h.sealed = state.ErrSealed
		if nodes := ConfirmApplied(t.Context(), h, 2); slices.Contains(nodes.Confirmed, "c-sealed") {
			t.Errorf("a sealed node took its own error for a response: %v", nodes)
		}
	})
}
