package peer

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

// keptWorkers is how many goroutines of a stream wait for further requests, and so keep their grown
// stacks.
const keptWorkers = 128

var errUnsendable = fault.New(fault.Unknown, "the leader cannot send its response; the request may or may not have taken effect: check before you retry it")

// streamServer runs the requests of one stream concurrently.
type streamServer struct {
	// admit is called for each batch, because a member can be removed while its stream is open.
	admit  func(context.Context) error
	handle func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)
	logger *slog.Logger

	responses chan *peerv1.ForwardStreamResponse_Item
	// busy has an element for each request whose response is not queued yet.
	busy    chan struct{}
	idle    chan func()
	workers int

	mu      sync.Mutex
	cancels map[uint64]context.CancelFunc
}

func (s *streamServer) serve(stream peerv1.Peer_ForwardStreamServer) error {
	var sender sync.WaitGroup
	defer sender.Wait()
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	if err := s.admit(ctx); err != nil {
		return err
	}
	if err := stream.Send(new(peerv1.ForwardStreamResponse)); err != nil {
		return err
	}
	s.responses, s.cancels = make(chan *peerv1.ForwardStreamResponse_Item, keptWorkers), map[uint64]context.CancelFunc{}
	s.busy, s.idle = make(chan struct{}, maxConcurrent), make(chan func())
	defer close(s.idle)
	sender.Go(func() {
		sendBatches(ctx, s.responses, func(items []*peerv1.ForwardStreamResponse_Item) error {
			return stream.Send(&peerv1.ForwardStreamResponse{Items: items}) // after an error, Recv fails too
		})
	})
	for {
		batch, err := stream.Recv()
		if err != nil {
			return err
		}
		rejection := s.admit(ctx)
		for _, item := range batch.Items {
			switch {
			case ctx.Err() != nil:
				return ctx.Err()
			case item.Request == nil:
				s.cancel(item.Id)
			case rejection != nil:
				s.respond(ctx, item.Id, nil, rejection)
			default:
				s.start(ctx, item)
			}
		}
	}
}

func (s *streamServer) start(stream context.Context, item *peerv1.ForwardStreamRequest_Item) {
	s.busy <- struct{}{}
	ctx, cancel := contextOf(stream, item)
	s.mu.Lock()
	s.cancels[item.Id] = cancel
	s.mu.Unlock()
	s.spawn(func() {
		out, err := s.run(ctx, item.Request)
		s.cancel(item.Id)
		s.respond(stream, item.Id, out, err)
		<-s.busy
	})
}

func contextOf(stream context.Context, item *peerv1.ForwardStreamRequest_Item) (context.Context, context.CancelFunc) {
	if item.TimeoutNanos == 0 {
		return context.WithCancel(stream)
	}
	return context.WithTimeout(stream, time.Duration(item.TimeoutNanos))
}

// spawn never waits for a worker, so that slow requests delay no others.
func (s *streamServer) spawn(task func()) {
	select {
	case s.idle <- task:
		return
	default:
	}
	if s.workers == keptWorkers {
		go task()
		return
	}
	s.workers++
	go func() {
		for ; task != nil; task = <-s.idle {
			task()
			task = nil // an idle worker must not keep a request's secrets
		}
	}()
}

func (s *streamServer) run(ctx context.Context, in *peerv1.ForwardRequest) (out *peerv1.ForwardResponse, err error) {
	defer func() { err = status.Caught(recover(), err, s.logger, peerv1.Peer_ForwardStream_FullMethodName) }()
	return s.handle(ctx, in)
}

func (s *streamServer) cancel(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.cancels[id]; cancel != nil {
		delete(s.cancels, id)
		cancel()
	}
}

func (s *streamServer) respond(stream context.Context, id uint64, out *peerv1.ForwardResponse, failure error) {
	var result proto.Message = out
	if failure != nil {
		result = status.Detail(failure)
	}
	encoded, err := proto.Marshal(result)
	if err != nil || len(encoded) > maxMessage {
		s.respond(stream, id, nil, errUnsendable)
		return
	}
	select {
	case s.responses <- &peerv1.ForwardStreamResponse_Item{Id: id, Result: encoded, Failed: failure != nil}:
	case <-stream.Done():
	}
}
