package member

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Failure is the reason why a member gave no response. Any caller may see its text, unlike that of
// the underlying error, which contains addresses.
type Failure string

// The possible failures.
const (
	Unreachable Failure = "it did not respond"
	Sealed      Failure = "it is sealed"
	TooOld      Failure = "its version of Conclave does not support this request"
)

// Reply is the result of asking one member. Either Response or Failure is set.
type Reply[T proto.Message] struct {
	// Server is the member's Raft server ID, and Node its name.
	Server, Node string
	Response     T
	Failure      Failure
	// Received is when the response arrived, by this machine's clock.
	Received time.Time
}

// AskAll sends a query to all members concurrently, including this node, and returns a reply for
// each, sorted by server ID. The caller must not hold the keys.
func AskAll[T proto.Message](ctx context.Context, host domain.Host, timeout time.Duration, query proto.Message) []Reply[T] {
	return AskEach[T](ctx, host, timeout, func(string) proto.Message { return query })
}

// AskEach is like AskAll with a separate query for each member. A member for which queryFor returns
// nil is not asked, and has no reply.
func AskEach[T proto.Message](ctx context.Context, host domain.Host, timeout time.Duration, queryFor func(server string) proto.Message) []Reply[T] {
	queries := map[string]proto.Message{}
	for server := range All(host.State()) {
		if query := queryFor(server); query != nil {
			queries[server] = query
		}
	}
	replies := make([]Reply[T], len(queries))
	var asking sync.WaitGroup
	for i, server := range slices.Sorted(maps.Keys(queries)) {
		asking.Go(func() { replies[i] = Ask[T](ctx, host, timeout, server, queries[server]) })
	}
	asking.Wait()
	return replies
}

// Ask sends a query to one member. The caller must not hold the keys.
func Ask[T proto.Message](ctx context.Context, host domain.Host, timeout time.Duration, server string, query proto.Message) Reply[T] {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	message, err := host.Ask(ctx, server, query)
	reply := Reply[T]{Server: server, Node: NodeID(server), Received: time.Now()}
	switch response, ok := message.(T); {
	case err == nil && ok:
		reply.Response = response
	case err == nil, fault.Is(err, fault.Invalid): // the member cannot decode the query
		reply.Failure = TooOld
	case fault.Is(err, fault.Sealed):
		reply.Failure = Sealed
	default:
		reply.Failure = Unreachable
	}
	return reply
}
