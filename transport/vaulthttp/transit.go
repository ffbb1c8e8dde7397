package vaulthttp

import (
	"container/list"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// transit bounds the memory of requests that have not arrived in full and of answers that nobody
// has taken yet. Either may have megabytes, belong to somebody unknown and stay for a minute. When
// there is too much, the oldest gives way, of the address that has the most: who floods a node is
// in their own way. The zero value is ready.
type transit struct {
	mu    sync.Mutex
	total int
	from  map[string]*sender
}

const (
	maxTransit = 64 << 20
	// parcelCost is what a request costs besides its text: headers, buffers, a stack.
	parcelCost = 16 << 10
)

// sender is an address with its parcels, the oldest first.
type sender struct {
	size    int
	parcels list.List
}

// parcel is a body or an answer on its way.
type parcel struct {
	of      *transit
	address string
	size    int
	// place is nil when the parcel has arrived or given way.
	place *list.Element
	end   func()
}

// begin counts a parcel until it is done. When it has to give way, end is called, and must not
// wait.
func (t *transit) begin(remote string, end func()) *parcel {
	p := &parcel{of: t, end: end}
	p.address = access.Origin(remote)
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.from[p.address]
	if s == nil {
		if t.from == nil {
			t.from = map[string]*sender{}
		}
		s = new(sender)
		t.from[p.address] = s
	}
	p.place = s.parcels.PushBack(p)
	p.grow(parcelCost)
	return p
}

func (p *parcel) add(n int) {
	p.of.mu.Lock()
	defer p.of.mu.Unlock()
	p.grow(n)
}

func (p *parcel) done() {
	p.of.mu.Lock()
	defer p.of.mu.Unlock()
	p.leave()
}

// grow is called with the lock held, as is all that follows.
func (p *parcel) grow(n int) {
	t := p.of
	if p.place == nil {
		return
	}
	p.size += n
	t.from[p.address].size += n
	for t.total += n; t.total > maxTransit; {
		oldest := t.heaviest().parcels.Front().Value.(*parcel)
		oldest.leave()
		oldest.end()
	}
}

func (p *parcel) leave() {
	if p.place == nil {
		return
	}
	s := p.of.from[p.address]
	s.parcels.Remove(p.place)
	s.size -= p.size
	p.of.total -= p.size
	if p.place = nil; s.parcels.Len() == 0 {
		delete(p.of.from, p.address)
	}
}

func (t *transit) heaviest() (most *sender) {
	for _, s := range t.from {
		if most == nil || s.size > most.size {
			most = s
		}
	}
	return most
}

// weighed adds what is read to a parcel.
type weighed struct {
	io.Reader
	*parcel
}

func (w weighed) Read(b []byte) (int, error) {
	n, err := w.Reader.Read(b)
	w.add(n)
	return n, err
}

var past = time.Unix(1, 0)

var errTooLarge = fault.New(fault.Invalid, "a request is limited to %d bytes", maxBody)

// receive reads a body of at most limit bytes, and then waits for the memory to decode it.
func (x *exchange) receive(limit int64, tooLarge error) ([]byte, error) {
	body, err := x.readBody(limit, tooLarge)
	if err == nil && len(body) > admission.Small {
		x.leave, err = x.Core.Budget.Enter(x.r.Context(), access.Origin(x.remote), admission.TextCost(body))
	}
	if err != nil {
		return nil, err
	}
	return body, nil
}

// leaveBudget must be called before any write that can wait for the client.
func (x *exchange) leaveBudget() {
	if x.leave != nil {
		x.leave()
	}
}

func (x *exchange) readBody(limit int64, tooLarge error) ([]byte, error) {
	if x.r.ContentLength > limit {
		return nil, tooLarge
	}
	control := http.NewResponseController(x.w)
	p := x.transit.begin(x.remote, func() { _ = control.SetReadDeadline(past) })
	defer p.done()
	body, err := io.ReadAll(weighed{http.MaxBytesReader(x.w, x.r.Body, limit), p})
	switch _, tooLong := errors.AsType[*http.MaxBytesError](err); {
	case tooLong:
		return nil, tooLarge
	case errors.Is(err, os.ErrDeadlineExceeded):
		return nil, fault.Wrap(err, fault.Exhausted,
			"timed out reading the request body; the limits are 1 minute, and %d MiB of incomplete requests per node; send the request again", maxTransit>>20)
	case err != nil:
		return nil, fault.Wrap(err, fault.Invalid, "the request body is incomplete")
	}
	return body, nil
}

// buffered is how much of an answer net/http takes into the buffer that a connection of HTTP/1.1
// has anyway, without waiting for the client.
const buffered = 2048

// send writes the body of an answer. Over HTTP/2 it returns when the client has room for it,
// because nobody could end it afterwards.
func (x *exchange) send(text []byte) {
	x.leaveBudget()
	if len(text) <= buffered && x.r.ProtoMajor == 1 {
		_, _ = x.w.Write(text) // the client is gone
		return
	}
	control := http.NewResponseController(x.w)
	p := x.transit.begin(x.remote, func() { _ = control.SetWriteDeadline(past) })
	defer p.done()
	p.add(len(text))
	if _, err := x.w.Write(text); err == nil && x.r.ProtoMajor == 2 {
		_ = control.Flush() // the client is gone
	}
}
