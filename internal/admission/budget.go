// Package admission limits the memory that a node spends on large requests.
//
// A request enters after it has been received completely, and leaves before its response is sent.
// A slow client therefore never holds a part of the budget.
package admission

import (
	"context"
	"fmt"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// The estimated memory of running requests, for the node and for one client address.
	maxRunning, maxRunningEach = 128 << 20, 64 << 20
	// The bytes of waiting requests, for the node and for one client address.
	maxWaiting, maxWaitingEach = 96 << 20, 64 << 20
	maxWait                    = 10 * time.Second
)

var errBusy = &fault.Error{
	Kind: fault.Exhausted, After: time.Second,
	Msg: fmt.Sprintf("too many large requests; the memory limit for decoding is %d MiB per node and %d MiB per client address; try again",
		maxRunning>>20, maxRunningEach>>20),
}

// Budget is shared by all APIs of a node. The zero value is ready to use.
type Budget struct {
	mu      sync.Mutex
	node    share
	clients map[string]*share
}

type share struct {
	running  *semaphore.Weighted
	waiting  int // bytes
	requests int // running or waiting
}

// Enter waits until the node has memory for a request. The caller must call leave, and may call it
// more than once.
func (b *Budget) Enter(ctx context.Context, address string, c Cost) (leave func(), err error) {
	if c.memory() <= exempt {
		return func() {}, nil
	}
	client := b.enqueue(address, c.Bytes)
	if client == nil {
		return nil, errBusy
	}
	defer b.dequeue(client, c.Bytes)
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	// A client's backlog waits for its own share first, so it does not delay other clients.
	weight := min(c.memory(), maxRunningEach)
	if err = client.running.Acquire(ctx, weight); err == nil {
		if err = b.node.running.Acquire(ctx, weight); err != nil {
			client.running.Release(weight)
		}
	}
	if err != nil {
		b.forget(address)
		return nil, errBusy
	}
	return sync.OnceFunc(func() {
		b.node.running.Release(weight)
		client.running.Release(weight)
		b.forget(address)
	}), nil
}

// enqueue returns the client's share, or nil if too many bytes are waiting.
func (b *Budget) enqueue(address string, bytes int) *share {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.clients == nil {
		b.clients, b.node.running = map[string]*share{}, semaphore.NewWeighted(maxRunning)
	}
	client := b.clients[address]
	if client == nil {
		client = &share{running: semaphore.NewWeighted(maxRunningEach)}
	}
	if b.node.waiting+bytes > maxWaiting || client.waiting+bytes > maxWaitingEach {
		return nil
	}
	b.clients[address] = client
	b.node.waiting += bytes
	client.waiting += bytes
	client.requests++
	return client
}

func (b *Budget) dequeue(client *share, bytes int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.node.waiting -= bytes
	client.waiting -= bytes
}

func (b *Budget) forget(address string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.clients[address].requests--; b.clients[address].requests == 0 {
		delete(b.clients, address)
	}
}
