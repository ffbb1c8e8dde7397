package peer

import (
	"context"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/transport/status"
)

const (
	// maxStreamed is the largest request for the stream. A larger one would delay those behind it.
	maxStreamed = 16 << 10
	// maxWaiting is well below maxConcurrent, at which the member stops reading the stream.
	maxWaiting = 1024
	// reopenAfter spaces the attempts to open a stream, which version 0.3.0 always rejects.
	reopenAfter = time.Second
)

// connection is a connection to a member, with its stream for forwarded requests
// (docs/internals/design/requests.md#forwarding).
type connection struct {
	*grpc.ClientConn

	mu sync.Mutex
	// running says that the stream is open or being opened, since the time opened.
	running bool
	opened  time.Time
	lastID  uint64
	// queue and waiting are nil unless the member has confirmed the stream.
	queue   chan *peerv1.ForwardStreamRequest_Item
	waiting map[uint64]chan *peerv1.ForwardStreamResponse_Item
}

// forward sends a request at most once: on the stream, or else as an RPC of its own.
func (c *connection) forward(ctx context.Context, in *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	id, response := c.enqueue(ctx, in)
	if response == nil {
		out, err := peerv1.NewPeerClient(c).Forward(ctx, in)
		return out, status.Fault(err)
	}
	select {
	case item, ok := <-response:
		if !ok {
			return nil, status.Fault(io.ErrUnexpectedEOF)
		}
		return resultOf(item)
	case <-ctx.Done():
		c.cancel(id)
		return nil, status.Fault(ctx.Err())
	}
}

// enqueue returns no channel if the stream does not take the request. The channel is closed if the
// stream breaks.
func (c *connection) enqueue(ctx context.Context, in *peerv1.ForwardRequest) (uint64, <-chan *peerv1.ForwardStreamResponse_Item) {
	if len(in.Call) > maxStreamed || ctx.Err() != nil {
		return 0, nil
	}
	item := &peerv1.ForwardStreamRequest_Item{Request: in}
	if deadline, ok := ctx.Deadline(); ok {
		item.TimeoutNanos = int64(max(time.Until(deadline), 1))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.running && time.Since(c.opened) >= reopenAfter {
		c.running, c.opened = true, time.Now()
		go c.runStream()
	}
	c.lastID++
	item.Id = c.lastID
	if len(c.waiting) >= maxWaiting || !c.offer(item) {
		return 0, nil
	}
	response := make(chan *peerv1.ForwardStreamResponse_Item, 1)
	c.waiting[item.Id] = response
	return item.Id, response
}

// offer queues an item if the stream is confirmed and has room. The caller holds mu.
func (c *connection) offer(item *peerv1.ForwardStreamRequest_Item) bool {
	select {
	case c.queue <- item:
		return true
	default:
		return false
	}
}

// cancel only saves the member work: the request's outcome is unknown either way.
func (c *connection) cancel(id uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.waiting[id] != nil {
		delete(c.waiting, id)
		c.offer(&peerv1.ForwardStreamRequest_Item{Id: id})
	}
}

// runStream returns when the stream breaks or the connection is closed.
func (c *connection) runStream() {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer c.dropStream()
	// The largest response can follow an almost full batch.
	stream, err := peerv1.NewPeerClient(c).ForwardStream(ctx, grpc.MaxCallRecvMsgSize(maxMessage+2*fullBatch))
	if err == nil {
		_, err = stream.Recv()
	}
	if err != nil {
		return
	}
	queue := make(chan *peerv1.ForwardStreamRequest_Item, maxWaiting)
	c.mu.Lock()
	c.queue, c.waiting = queue, map[uint64]chan *peerv1.ForwardStreamResponse_Item{}
	c.mu.Unlock()
	go sendBatches(ctx, queue, func(items []*peerv1.ForwardStreamRequest_Item) error {
		return stream.Send(&peerv1.ForwardStreamRequest{Items: items}) // after an error, Recv fails too
	})
	for {
		batch, err := stream.Recv()
		if err != nil {
			return
		}
		c.deliver(batch.Items)
	}
}

func (c *connection) deliver(items []*peerv1.ForwardStreamResponse_Item) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, item := range items {
		if response := c.waiting[item.Id]; response != nil {
			delete(c.waiting, item.Id)
			response <- item
		}
	}
}

func (c *connection) dropStream() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, response := range c.waiting {
		close(response)
	}
	c.running, c.queue, c.waiting = false, nil, nil
}

func resultOf(item *peerv1.ForwardStreamResponse_Item) (*peerv1.ForwardResponse, error) {
	if item.Failed {
		detail := new(conclavev1.Error)
		if err := proto.Unmarshal(item.Result, detail); err != nil {
			return nil, status.Fault(err)
		}
		return nil, status.FromDetail(detail)
	}
	out := new(peerv1.ForwardResponse)
	if err := proto.Unmarshal(item.Result, out); err != nil {
		return nil, status.Fault(err)
	}
	return out, nil
}
