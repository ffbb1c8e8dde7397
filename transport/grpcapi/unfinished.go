package grpcapi

import (
	"context"
	"crypto/tls"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/tap"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// unfinished bounds the memory of requests that have not arrived in full. One costs up to
// maxMessage before anybody knows what it says, and it could stay unfinished. So each certificate
// may have few of them, and so may all callers without one together; the oldest gives way.
type unfinished struct {
	// own reports whether the other end of a connection has a certificate of the cluster.
	own func(tls.ConnectionState) bool
	mu  sync.Mutex
	// receipts are by certificate, the oldest first; those of callers without one are under "".
	receipts map[string][]*receipt
}

const (
	// maxUnfinished times maxMessage is 320 MiB.
	maxUnfinished = 64
	// haste is how long a known caller's request may take when there are too many, and
	// strangersHaste that of others, among them those with tokens. Honest ones take milliseconds,
	// but they may be a crowd.
	haste, strangersHaste = time.Second, 200 * time.Millisecond
)

// receipt is a request that has not arrived in full.
type receipt struct {
	of     *unfinished
	holder string
	began  time.Time
	end    context.CancelCauseFunc
	forget func() bool
}

type receiptOf struct{}

// errCrowd is for whoever had to give way. Nobody has looked at the request, so it can be made
// again.
var errCrowd = fault.New(fault.Unavailable, "too many concurrent requests; try again")

// admit is called for each request, before any of its message is read.
func (u *unfinished) admit(ctx context.Context, _ *tap.Info) (context.Context, error) {
	ctx, end := context.WithCancelCause(ctx)
	r := &receipt{of: u, holder: u.holder(ctx), end: end}
	u.add(ctx, r)
	return context.WithValue(ctx, receiptOf{}, r), nil
}

// expectRequest counts a stream as unfinished until its next message has arrived.
func expectRequest(ctx context.Context) {
	if r, ok := ctx.Value(receiptOf{}).(*receipt); ok {
		r.done()
		r.of.add(ctx, r)
	}
}

func (u *unfinished) add(ctx context.Context, r *receipt) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.began, r.forget = time.Now(), context.AfterFunc(ctx, r.done)
	u.receipts[r.holder] = append(u.receipts[r.holder], r)
	if len(u.receipts[r.holder]) > maxUnfinished {
		after := haste
		if r.holder == "" {
			after = strangersHaste
		}
		time.AfterFunc(after, func() {
			u.mu.Lock()
			defer u.mu.Unlock()
			u.thin(r.holder, after)
		})
	}
}

// holder names the certificate of a caller, "" without one.
func (u *unfinished) holder(ctx context.Context) string {
	if p, ok := peer.FromContext(ctx); ok {
		if info, ok := p.AuthInfo.(credentials.TLSInfo); ok && u.own(info.State) {
			return string(info.State.PeerCertificates[0].SerialNumber.Bytes())
		}
	}
	return ""
}

// thin ends the oldest request of a holder who has too many, if it has had some time. It is called
// with mu held.
func (u *unfinished) thin(holder string, after time.Duration) {
	if all := u.receipts[holder]; len(all) > maxUnfinished && time.Since(all[0].began) >= after {
		all[0].end(errCrowd)
		u.receipts[holder] = slices.Delete(all, 0, 1)
	}
}

func (r *receipt) done() {
	r.of.mu.Lock()
	defer r.of.mu.Unlock()
	r.forget()
	all := r.of.receipts[r.holder]
	if i := slices.Index(all, r); i >= 0 {
		all = slices.Delete(all, i, i+1)
	}
	if r.of.receipts[r.holder] = all; len(all) == 0 {
		delete(r.of.receipts, r.holder)
	}
}

// received notes that a request has arrived in full. It fails if the request had to give way
// before.
func received(ctx context.Context) error {
	if r, ok := ctx.Value(receiptOf{}).(*receipt); ok {
		r.done()
	}
	if context.Cause(ctx) == errCrowd {
		return errCrowd
	}
	return nil
}

// arrival is a stream whose first message is its request.
type arrival struct{ grpc.ServerStream }

func (a arrival) RecvMsg(m any) error {
	err := a.ServerStream.RecvMsg(m)
	if crowd := received(a.Context()); crowd != nil {
		return crowd
	}
	return err
}
