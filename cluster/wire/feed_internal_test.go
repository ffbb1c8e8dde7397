package wire

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// scriptedPipe is a stream whose answers arrive at a moment that the test chooses.
type scriptedPipe struct {
	raft.AppendPipeline
	sent    chan *raft.AppendEntriesRequest
	answers chan raft.AppendFuture
	// due arrives when the feed next looks for answers.
	due atomic.Pointer[accepted]
}

func (p *scriptedPipe) AppendEntries(req *raft.AppendEntriesRequest, _ *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent <- req
	return nil, nil
}

func (p *scriptedPipe) Consumer() <-chan raft.AppendFuture {
	if answer := p.due.Swap(nil); answer != nil {
		p.answers <- answer
	}
	return p.answers
}

// accepted is the answer of a member that has stored the entries of a request.
type accepted struct {
	raft.AppendFuture
	request *raft.AppendEntriesRequest
}

func (*accepted) Error() error { return nil }

func (a *accepted) Request() *raft.AppendEntriesRequest { return a.request }

func (a *accepted) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Term: a.request.Term, Success: true}
}

type leadingLog struct{ Log }

func (leadingLog) Replicates(uint64, raft.ServerID) (uint64, bool) { return 0, true }

// A new entry wakes the feed, and the answer for the previous entry arrives before the feed runs.
// The feed dated that answer to when it had sent the request. Raft then needed another sign of
// life, which cost the write a second round trip.
func TestAnswerThatArrivesWithANewEntryIsRecent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const term = 2
		transport := &Transport{options: Options{Log: leadingLog{}}}
		f := &feed{
			t: transport, peer: new(peer), term: term, begun: true,
			begin: make(chan position), wake: make(chan struct{}, 1), heard: make(chan struct{}, 1),
		}
		f.ctx, f.stop = context.WithCancel(t.Context())
		defer f.stop()
		pipe := &scriptedPipe{sent: make(chan *raft.AppendEntriesRequest, 2), answers: make(chan raft.AppendFuture, 1)}
		go func() {
			if err := f.send(pipe, false); err != nil {
				t.Error(err)
			}
		}()
		offer := func(index uint64) {
			transport.Offer([]*raft.Log{{Index: index, Term: term}})
			signal(f.wake)
		}
		f.begin <- position{1, term}
		offer(2)
		request := <-pipe.sent

		<-time.After(2 * recent)
		pipe.due.Store(&accepted{request: request})
		offer(3)
		if acked, fresh := f.await(request, new(raft.AppendEntriesResponse)); !acked || !fresh {
			t.Errorf("an answer that has just arrived: acknowledged %t, recent %t", acked, fresh)
		}
	})
}
