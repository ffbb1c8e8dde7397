package vaulthttp

import (
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errBusyClient = &fault.Error{Kind: fault.Exhausted, Msg: "too many concurrent requests from this address; try again", After: time.Second}

// identify sets the client's address. Clients behind an HTTP proxy share its connections, so the
// limit on connections per address applies to their concurrent requests instead.
func (x *exchange) identify() (done func(), err error) {
	x.remote, err = x.ForwardedFor.Client(x.r.RemoteAddr, x.r.Header["X-Forwarded-For"])
	if err != nil || x.remote == x.r.RemoteAddr {
		return func() {}, err
	}
	if done = x.forwarded.Enter(access.Origin(x.remote)); done == nil {
		return nil, errBusyClient
	}
	return done, nil
}
