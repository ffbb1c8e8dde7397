package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
)

// Client connects to the servers of one configuration.
type Client struct {
	Settings Settings
	// Loopback allows servers on the node itself.
	Loopback bool
	// Passwords are tried for binddn, in this order.
	Passwords []string
	// Prefer is the server that Use tries first, even after a failure.
	Prefer string
}

// Servers returns the configured servers as HOST:PORT.
func (c Client) Servers() (addresses []string) {
	all, _ := serversOf(c.Settings) // Use reports the error
	for _, one := range all {
		addresses = append(addresses, one.address)
	}
	return addresses
}

// Use runs a function once, with a new connection to the first server that responds. The connection
// is bound as binddn, if there is one. Servers that have failed recently are tried last.
func (c Client) Use(ctx context.Context, use func(*Conn) error) error {
	servers, err := serversOf(c.Settings)
	if err != nil {
		return err
	}
	rank := map[string]int64{}
	for _, one := range servers {
		rank[one.address] = outages.last(c.keyOf(one))
	}
	rank[c.Prefer] = -1
	slices.SortStableFunc(servers, func(a, b server) int { return cmp.Compare(rank[a.address], rank[b.address]) })
	return c.useFirst(ctx, c.Settings.GetUrl(), servers, use)
}

// UseOthers runs a function concurrently on every server except one, and returns the errors by
// server.
func (c Client) UseOthers(ctx context.Context, except string, use func(*Conn) error) map[string]error {
	servers, _ := serversOf(c.Settings) // Use reports the error
	errs := make([]error, len(servers))
	var group sync.WaitGroup
	for i, one := range servers {
		if one.address == except {
			continue
		}
		group.Go(func() {
			defer func() { // the library can panic on a malformed response
				if p := recover(); p != nil {
					errs[i] = fault.Caught(p)
				}
			}()
			errs[i] = c.useFirst(ctx, one.address, []server{one}, use)
		})
	}
	group.Wait()
	failed := map[string]error{}
	for i, err := range errs {
		if err != nil {
			failed[servers[i].address] = err
		}
	}
	return failed
}

func (c Client) useFirst(ctx context.Context, queue string, servers []server, use func(*Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(c.Settings.GetRequestTimeout())*time.Second+time.Duration(len(servers)-1)*maxConnect)
	defer cancel()
	done, err := outbound.Turn(ctx, queue)
	if err != nil {
		return fault.Wrap(err, fault.Unavailable, "too many requests are waiting for the directory; try again")
	}
	defer done()
	var failures []error
	for i, one := range servers {
		responded, err := c.try(ctx, one, i < len(servers)-1, use)
		if !errors.Is(ctx.Err(), context.Canceled) {
			outages.note(c.keyOf(one), !responded || fault.Is(err, fault.Unavailable))
		}
		if responded {
			return err
		}
		if failures = append(failures, err); ctx.Err() != nil {
			break
		}
	}
	return unreachable(errors.Join(failures...))
}

// try reports whether the server has responded. A rejected password of binddn is a response,
// because repeating it on each server could lock the account.
func (c Client) try(ctx context.Context, one server, hasNext bool, use func(*Conn) error) (responded bool, err error) {
	ctx, hangUp := context.WithCancel(ctx)
	defer hangUp()
	inTime := func() bool { return true }
	if deadline, _ := ctx.Deadline(); hasNext {
		inTime = time.AfterFunc(min(connectTimeout(c.Settings), time.Until(deadline)/2), hangUp).Stop
	}
	defer inTime()
	raw, err := one.dial(ctx, c.Settings, c.Loopback)
	if err != nil {
		return false, err
	}
	defer func() { _ = raw.Close() }()
	conn := &Conn{Conn: raw, Server: one.address}
	if c.Settings.GetBinddn() != "" {
		err = conn.BindAs(c.Settings, c.Passwords...)
	} else if hasNext {
		if _, err = conn.Read(""); Declined(err) {
			err = nil
		}
	}
	if !inTime() || fault.Is(err, fault.Unavailable) {
		return false, fmt.Errorf("%s does not respond: %s", one.address, fault.Detail(cmp.Or(err, context.DeadlineExceeded)))
	}
	if err != nil {
		return true, err
	}
	return true, use(conn)
}

// keyOf keeps the wrong settings of one mount from affecting another.
func (c Client) keyOf(one server) string {
	return fmt.Sprintf("%s %s %t %s", one.address, Destination(c.Settings), c.Loopback, BindName(c.Settings))
}
