package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

type watchStream = grpc.ServerStreamingServer[conclavev1.WatchEvent]

// event is a change at a revision; without a path it is the start of a stream.
func event(index uint64, path string, version uint32) *conclavev1.WatchEvent {
	return &conclavev1.WatchEvent{Path: path, Revision: &conclavev1.Revision{Epoch: 1, Index: index}, CurrentVersion: version}
}

// script answers the n-th watch by its n-th step: it sends events and ends with an error.
type step struct {
	after  uint64 // wanted in the request
	events []*conclavev1.WatchEvent
	err    error // nil: stay until the caller leaves
}

func script(t *testing.T, steps ...step) func(*conclavev1.WatchRequest, watchStream) error {
	var n atomic.Int32
	return func(r *conclavev1.WatchRequest, s watchStream) error {
		i := int(n.Add(1)) - 1
		if i >= len(steps) {
			t.Errorf("watch %d was not expected: %v", i, r)
			return refusal(codes.PermissionDenied, "denied", "too many")
		}
		if got := r.GetAfter().GetIndex(); got != steps[i].after {
			t.Errorf("watch %d goes on after %d, want %d", i, got, steps[i].after)
		}
		for _, e := range steps[i].events {
			if err := s.Send(e); err != nil {
				return err
			}
		}
		if steps[i].err == nil {
			<-s.Context().Done()
		}
		return steps[i].err
	}
}

// collect watches until n events have come.
func collect(t *testing.T, kv *client.KV, path string, options client.WatchOptions, n int) []string {
	t.Helper()
	var got []string
	for event, err := range kv.Watch(t.Context(), path, options) {
		if err != nil {
			t.Fatalf("after %v: %v", got, err)
		}
		text := fmt.Sprintf("%v %s %d", event.Kind, event.Path, event.Version)
		if event.Secret != nil {
			text += " " + event.Secret.Field("v")
		}
		if got = append(got, text); len(got) == n {
			break
		}
	}
	return got
}

var lost = refusal(codes.Unavailable, "unavailable", "the node stops")

func TestWatchResumesWithoutLossOrRepetition(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(nil)
		node.watch = script(t,
			step{0, []*conclavev1.WatchEvent{event(5, "", 0), event(6, "a", 1), event(8, "a", 2)}, lost}, // breaks within revision 8
			step{6, []*conclavev1.WatchEvent{event(6, "", 0), event(8, "a", 2), event(8, "b", 1), event(12, "", 0)}, lost},
			step{12, []*conclavev1.WatchEvent{event(12, "", 0)}, refusal(codes.ResourceExhausted, "exhausted", "the watcher does not read")},
			step{12, []*conclavev1.WatchEvent{event(12, "", 0), event(13, "b", 2)}, nil},
		)
		got := collect(t, cluster.client(client.Config{}, node).KV(""), "", client.WatchOptions{Folder: true}, 4)
		if diff := cmp.Diff([]string{"changed a 1", "changed a 2", "changed b 1", "changed b 2"}, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestWatchListsAgainAfterAGap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(_ context.Context, c call) (any, error) {
			if r, ok := c.Input.(*conclavev1.ListRequest); ok {
				entry := &conclavev1.ListResponse_Entry{Name: "db", CurrentVersion: 4}
				if r.GetAfter() == "" {
					return &conclavev1.ListResponse{Entries: []*conclavev1.ListResponse_Entry{entry}, NextAfter: "db"}, nil
				}
				entry.Name = "gone"
				return &conclavev1.ListResponse{Entries: []*conclavev1.ListResponse_Entry{entry}}, nil
			}
			response := new(conclavev1.BatchGetResponse)
			for _, r := range c.Input.(*conclavev1.BatchGetRequest).GetReads() {
				result := &conclavev1.BatchGetResponse_Result{Secret: object(4, `{"v":"four"}`)}
				if r.GetPath() != "app/db" {
					result = &conclavev1.BatchGetResponse_Result{Error: &conclavev1.Error{Reason: "not_found"}}
				}
				response.Results = append(response.Results, result)
			}
			return response, nil
		})
		node.watch = script(t,
			step{3, nil, refusal(codes.OutOfRange, "out_of_range", "too old")},
			step{0, []*conclavev1.WatchEvent{event(20, "", 0)}, nil},
			step{20, []*conclavev1.WatchEvent{event(20, "", 0), event(21, "app/db", 5)}, nil},
		)
		options := client.WatchOptions{Folder: true, Values: true, After: client.Revision{Epoch: 1, Index: 3}}
		got := collect(t, cluster.client(client.Config{}, node).KV(""), "app", options, 4)
		if diff := cmp.Diff([]string{"listing  0", "existing app/db 4 four", "listed  0", "changed app/db 5"}, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestWatchBeginsWithWhatIsThere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(func(_ context.Context, c call) (any, error) {
			if c.Input.(*conclavev1.ReadMetadataRequest).GetPath() == "none" {
				return nil, refusal(codes.NotFound, "not_found", "there is no such secret")
			}
			return &conclavev1.ReadMetadataResponse{CurrentVersion: 3, Versions: []*conclavev1.Version{{Version: 3, Destroyed: true}}}, nil
		})
		begin := []*conclavev1.WatchEvent{event(5, "", 0)}
		node.watch = script(t, step{0, begin, nil}, step{0, begin, nil})
		kv := cluster.client(client.Config{}, node).KV("")
		if diff := cmp.Diff([]string{"listing  0", "existing a 3", "listed  0"}, collect(t, kv, "a", client.WatchOptions{Existing: true}, 3)); diff != "" {
			t.Error(diff)
		}
		if diff := cmp.Diff([]string{"listing  0", "listed  0"}, collect(t, kv, "none", client.WatchOptions{Existing: true}, 2)); diff != "" {
			t.Error(diff)
		}
	})
}

func TestWatchMovesToAnotherNode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		frozen, alive := cluster.node(nil), cluster.node(nil)
		frozen.watch = script(t, step{})
		alive.watch = script(t, step{0, []*conclavev1.WatchEvent{event(5, "", 0), event(6, "a", 1)}, nil})
		got := collect(t, cluster.client(client.Config{}, frozen, alive).KV(""), "a", client.WatchOptions{}, 1)
		if diff := cmp.Diff([]string{"changed a 1"}, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestWatchEndsWithWhatDoesNotHeal(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := cluster.node(nil)
		node.watch = script(t, step{0, nil, refusal(codes.PermissionDenied, "denied", "no right to read a")})
		var last error
		for _, err := range cluster.client(client.Config{}, node).KV("").Watch(t.Context(), "a", client.WatchOptions{}) {
			last = err
		}
		if !errors.Is(last, client.ErrDenied) {
			t.Errorf("got %v", last)
		}
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		node.watch = script(t, step{0, []*conclavev1.WatchEvent{event(5, "", 0), event(6, "a", 1)}, nil})
		for _, err := range cluster.client(client.Config{}, node).KV("").Watch(ctx, "a", client.WatchOptions{}) {
			cancel()
			last = err
		}
		if !errors.Is(last, context.Canceled) {
			t.Errorf("got %v", last)
		}
	})
}
