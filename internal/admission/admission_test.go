package admission

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/object"
)

func TestBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b Budget
		huge := Cost{Bytes: 4 << 20, Values: 1 << 20}
		enter := func(address string, c Cost, want error, after time.Duration) func() {
			t.Helper()
			began := time.Now() // virtual
			leave, err := b.Enter(t.Context(), address, c)
			if !errors.Is(err, want) || time.Since(began) != after {
				t.Errorf("%s: got %v after %v, want %v after %v", address, err, time.Since(began), want, after)
			}
			return leave
		}
		first := enter("a", huge, nil, 0)
		var backlog sync.WaitGroup
		for range maxWaitingEach / huge.Bytes {
			backlog.Go(func() { enter("a", huge, errBusy, maxWait) })
		}
		synctest.Wait()
		enter("a", huge, errBusy, 0)
		second := enter("b", huge, nil, 0)
		enter("a", Cost{Bytes: 64 << 10}, nil, 0)()
		enter("c", Cost{Bytes: 20_000, Values: 10_000}, errBusy, maxWait)
		backlog.Wait()
		time.AfterFunc(time.Second, first)
		enter("c", huge, nil, time.Second)()
		first()
		second()
		if len(b.clients) != 0 || b.node.waiting != 0 || !b.node.running.TryAcquire(maxRunning) {
			t.Error("the budget was not returned completely")
		}
	})
}

func TestMessageLimits(t *testing.T) {
	for _, n := range []int{messageLimits.Items, messageLimits.Items + 1} {
		nested := &conclavev1.BatchWriteRequest_Write_Delete{Delete: &conclavev1.VersionsRequest{Versions: slices.Repeat([]uint32{300}, n-1)}}
		for _, m := range []proto.Message{
			&conclavev1.CreateTokenRequest{Policies: make([]string, n)},
			&conclavev1.BatchWriteRequest{Writes: []*conclavev1.BatchWriteRequest_Write{{Kind: nested}}},
		} {
			wire, _ := proto.Marshal(m)
			if c, err := MessageCost(wire, m.ProtoReflect().Descriptor()); (err != nil) != (n > messageLimits.Items) || err == nil && c.Values < n {
				t.Errorf("%T with %d items: %+v, %v", m, n, c, err)
			}
		}
	}
}

func FuzzMessageCost(f *testing.F) {
	f.Add([]byte("\x0a\x00\x0a\x02\x0a\x00"))
	f.Add([]byte("\x7b\x0a\x00\x7c\x0a\x7f"))
	f.Fuzz(func(t *testing.T, wire []byte) {
		m := new(conclavev1.BatchWriteRequest)
		var size object.Size
		measure(&size, wire, m.ProtoReflect().Descriptor(), 1)
		if size.Within(messageLimits) == nil && proto.Unmarshal(wire, m) == nil && size.Items < len(m.Writes) {
			t.Errorf("counted %d of %d items", size.Items, len(m.Writes))
		}
	})
}
