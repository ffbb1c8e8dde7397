package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"math/rand/v2"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/wallclock"
)

// Lease is an answer that the cluster takes back when its time is over, such as an account in a
// database. The client renews it until Revoke or Close.
type Lease struct {
	// ID names the lease. It is empty if the answer is not taken back.
	ID string
	// Data is the answer, a JSON object.
	Data json.RawMessage
	// Warnings are what the caller should know although the call has succeeded.
	Warnings []string
	// TTL and Renewable are as the cluster issued the lease. The TTL ends no later than the token
	// or certificate that requested it.
	TTL       time.Duration
	Renewable bool

	client *Client
	token  string // that requested the lease; empty with a certificate
	cancel context.CancelFunc
	kept   chan struct{} // closed when the renewals have ended
	done   chan struct{}
	// awaited says that the program has called Done.
	awaited atomic.Bool

	mu      sync.Mutex
	expires time.Time
	err     error
}

// Lease is Call for what is taken back after a while. It renews the lease after two thirds of its
// time, and again until the cluster refuses.
//
//	l, err := c.Lease(ctx, "read", "database/creds/readonly", nil)
//	...
//	defer l.Revoke(context.Background())
//	err = json.Unmarshal(l.Data, &login)
//	...
//	<-l.Done() // time for the next one
func (c *Client) Lease(ctx context.Context, verb, path string, input any) (*Lease, error) {
	request := &conclavev1.CallRequest{Verb: verb, Path: path}
	if input != nil {
		var err error
		if request.Input, err = encode(input); err != nil {
			return nil, err
		}
	}
	began := time.Now()
	var use tokenUse
	r, err := c.Generic().Call(use.in(ctx), request)
	if err != nil {
		return nil, err
	}
	l := &Lease{
		ID: r.GetLease().GetId(), Data: r.GetOutput(), Warnings: r.GetWarnings(),
		TTL: seconds(r.GetLease().GetTtl()), Renewable: r.GetLease().GetRenewable(),
		client: c, token: use.token,
	}
	l.start(began, r.GetLease())
	return l, nil
}

// ResumeLease renews a lease that an earlier process has requested, as Lease does. The result has
// no Data, and its TTL is the time that is left. The error is ErrNotFound if the lease has expired
// or was revoked.
func (c *Client) ResumeLease(ctx context.Context, id string) (*Lease, error) {
	began := time.Now()
	l := &Lease{ID: id, client: c}
	status, err := l.lookUp(ctx)
	if err != nil {
		return nil, err
	}
	l.TTL, l.Renewable = seconds(status.Ttl), status.Renewable
	l.start(began, status)
	return l, nil
}

// start begins the renewals of a lease whose TTL counts from a time.
func (l *Lease) start(from time.Time, issued *conclavev1.Lease) {
	live, cancel := context.WithCancel(context.Background())
	l.cancel, l.kept, l.done = cancel, make(chan struct{}), make(chan struct{})
	if l.ID == "" || !l.client.leases.add(l) {
		close(l.kept)
		return
	}
	l.setEnd(from.Add(l.TTL))
	go l.keep(live, issued)
}

func (l *Lease) keep(ctx context.Context, issued *conclavev1.Lease) {
	defer close(l.kept)
	defer l.client.leases.remove(l)
	valid, end := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	if !issued.TokenHasUseLimit { // lookups would use the token up
		watcher.Go(func() { end(l.awaitRevocation(valid)) })
	}
	err := prolong(valid, seconds(issued.Ttl), func(ctx context.Context) (time.Duration, bool, error) {
		status, err := l.extend(ctx, issued)
		return seconds(status.GetTtl()), status.GetLimitedByToken(), err
	})
	err = cmp.Or(context.Cause(valid), err)
	end(nil)
	watcher.Wait()
	if ctx.Err() != nil {
		return
	}
	l.mu.Lock()
	l.err = err
	l.mu.Unlock()
	close(l.done)
}

// extend renews the lease. One that is not renewable can still have gained time with its token.
func (l *Lease) extend(ctx context.Context, issued *conclavev1.Lease) (*conclavev1.Lease, error) {
	if issued.Renewable {
		return l.renew(ctx, 0)
	}
	if issued.LimitedByToken && !issued.TokenHasUseLimit {
		if status, err := l.lookUp(ctx); !errors.Is(err, ErrDenied) {
			return status, err
		}
	}
	return &conclavev1.Lease{Ttl: uint64(max(time.Until(l.Expires()), 0) / time.Second)}, nil
}

// lookUpEvery bounds how long Done stays open after a revocation. The next renewal can be hours
// later.
const lookUpEvery = time.Minute

// awaitRevocation returns the error that shows that the lease, or its token or certificate, is no
// longer valid. It sends no request until the program asks for Done.
func (l *Lease) awaitRevocation(ctx context.Context) error {
	for wallclock.Sleep(ctx, lookUpEvery-rand.N(lookUpEvery/4)) {
		if !l.awaited.Load() {
			continue
		}
		if _, err := l.lookUp(ctx); errors.Is(err, ErrNotFound) || errors.Is(err, ErrUnauthenticated) {
			return err
		}
	}
	return ctx.Err()
}

func (l *Lease) lookUp(ctx context.Context) (*conclavev1.Lease, error) {
	input, err := encode(map[string]string{"lease_id": l.ID})
	if err != nil {
		return nil, err
	}
	began := time.Now()
	r, err := l.write(ctx, "sys/leases/lookup", input)
	if err != nil {
		return nil, err
	}
	var info struct {
		TTL       uint64
		Renewable bool
		Own       time.Time `json:"expire_time"`
		Effective time.Time `json:"effective_expire_time"`
		Latest    time.Time `json:"max_expire_time"`
	}
	if err := json.Unmarshal(r.GetOutput(), &info); err != nil {
		return nil, err
	}
	l.setEnd(began.Add(seconds(info.TTL)))
	limited := info.Effective.Before(info.Own) && info.Effective.Before(info.Latest)
	return &conclavev1.Lease{Ttl: info.TTL, Renewable: info.Renewable, LimitedByToken: limited}, nil
}

// Done is closed when it is time for another lease: this one has ended, or ends soon and cannot be
// renewed any more. That includes the expiration of its token or certificate. A revocation of any
// of them closes it within a minute, if the client may update sys/leases/lookup and its token has
// no use limit, and otherwise at the next renewal.
//
// Expires tells when the lease ends, and Err why. Done stays open after Revoke and Close, and for
// an answer without a lease.
func (l *Lease) Done() <-chan struct{} {
	l.awaited.Store(true)
	return l.done
}

// Err returns why the lease has ended, once Done is closed: ErrNotFound if it was revoked, and
// ErrUnauthenticated if its token or certificate was. It is nil for a lease that has reached its
// maximum TTL, or that is about to expire with its token or certificate.
func (l *Lease) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.err
}

// Expires returns when the cluster takes back what the lease covers, by the clock of this machine.
func (l *Lease) Expires() time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.expires
}

// setEnd notes when the lease expires. That counts from before the call which has given or renewed
// it, so that nobody takes it for longer than it is.
func (l *Lease) setEnd(at time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.expires = at
}

// Renew lets the lease last for another while, 0 means as long as at first, and returns how long
// that is. The client does so by itself.
func (l *Lease) Renew(ctx context.Context, increment time.Duration) (left time.Duration, err error) {
	status, err := l.renew(ctx, increment)
	return seconds(status.GetTtl()), err
}

func (l *Lease) renew(ctx context.Context, increment time.Duration) (*conclavev1.Lease, error) {
	input, err := encode(map[string]any{"lease_id": l.ID, "increment": uint64(increment / time.Second)})
	if err != nil {
		return nil, err
	}
	began := time.Now()
	r, err := l.write(ctx, "sys/leases/renew", input)
	if err != nil {
		return nil, err
	}
	l.setEnd(began.Add(seconds(r.GetLease().GetTtl())))
	return r.GetLease(), nil
}

// Revoke has the cluster take back now what the lease covers. If it fails, that happens when the
// lease expires.
func (l *Lease) Revoke(ctx context.Context) error {
	l.Close()
	if l.ID == "" {
		return nil
	}
	input, err := encode(map[string]string{"lease_id": l.ID})
	if err != nil {
		return err
	}
	// A policy can allow either path. Those of teams, whose roles are TEAM.ENV.NAME, name the
	// lease.
	first, second := "sys/leases/revoke", "sys/leases/revoke/"+l.ID
	if strings.Count(path.Dir(l.ID), ".") >= 2 {
		first, second = second, first
	}
	if _, err = l.write(ctx, first, input); errors.Is(err, ErrDenied) {
		_, err = l.write(ctx, second, input)
	}
	if errors.Is(err, ErrNotFound) {
		return nil
	}
	return err
}

// write uses the token that requested the lease, because the lease is valid as long as that token
// is, and the client's current token may be invalid. If that token is rejected, the current one is
// tried.
func (l *Lease) write(ctx context.Context, path string, input []byte) (*conclavev1.CallResponse, error) {
	request := &conclavev1.CallRequest{Verb: "write", Path: path, Input: input}
	if l.token != "" {
		use := tokenUse{token: l.token, fixed: true}
		r, err := l.client.Generic().Call(use.in(ctx), request)
		if rejected := errors.Is(err, ErrUnauthenticated) || errors.Is(err, ErrDenied); !rejected || !l.client.nodes.replaced(l.token) {
			return r, err
		}
	}
	return l.client.Generic().Call(ctx, request)
}

// Close ends the renewals, and leaves the lease to expire.
func (l *Lease) Close() {
	l.cancel()
	<-l.kept
}

// leases are those that a client renews.
type leases struct {
	mu     sync.Mutex
	all    map[*Lease]struct{}
	closed bool
}

func (s *leases) add(l *Lease) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[*Lease]struct{}{}
	}
	s.all[l] = struct{}{}
	return !s.closed
}

func (s *leases) remove(l *Lease) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.all, l)
}

func (s *leases) close() {
	s.mu.Lock()
	all := s.all
	s.all, s.closed = nil, true
	s.mu.Unlock()
	for l := range all {
		l.Close()
	}
}

// renewFunc returns the remaining TTL. With mayGrow, a later renewal can add time although this one
// has added none.
type renewFunc func(context.Context) (left time.Duration, mayGrow bool, err error)

// prolong renews what has so long to live after two thirds of its time, until ctx ends, a renewal
// is refused, or no renewal can add anything: then it returns nil.
func prolong(ctx context.Context, life time.Duration, renew renewFunc) error {
	for ends := time.Now().Add(life); ; {
		rest := wallclock.Until(ends)
		if pause := rest*2/3 - rand.N(max(rest/10, 1)); !wallclock.Sleep(ctx, max(pause, time.Second)) {
			return ctx.Err()
		}
		left, mayGrow, err := renew(ctx)
		isFinal := !mayGrow || left == 0
		switch next := time.Now().Add(left); {
		case err == nil && isFinal && next.Sub(ends) < time.Second:
			return nil
		case err == nil:
			ends = next
		case !errors.Is(err, ErrUnavailable) && !errors.Is(err, ErrSealed) && !errors.Is(err, ErrUnknown), time.Now().After(ends):
			return err
		}
	}
}
