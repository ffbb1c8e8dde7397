package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	// maxListed bounds the nodes that are taken from one name.
	maxListed = 64
	// forgetAfter is how many answers in a row must lack a node before its connection is closed.
	// Some servers answer with a part of their records.
	forgetAfter  = 3
	lookUpWithin = 10 * time.Second
)

// srvName is a name of SRV records in the config. Its first records have the priority of an address
// in its place.
type srvName struct {
	name     string
	priority int
}

// listing is a node that DNS lists.
type listing struct {
	address  string
	priority int
}

// isService reports whether an address is a name of SRV records (RFC 2782): _SERVICE._tcp.DOMAIN.
func isService(address string) bool {
	_, rest, _ := strings.Cut(address, ".")
	return strings.HasPrefix(address, "_") && strings.HasPrefix(rest, "_tcp.") && !strings.Contains(address, ":")
}

// lookUp takes over the nodes that DNS lists now. DNS is not trusted: each node has to prove that
// it is of the cluster.
func (n *nodes) lookUp() (problem *Error) {
	ctx, cancel := context.WithTimeout(n.ctx, lookUpWithin)
	defer cancel()
	var all []listing
	for _, s := range n.names {
		_, records, err := net.DefaultResolver.LookupSRV(ctx, "", "", s.name)
		records = slices.DeleteFunc(records, func(r *net.SRV) bool { return r.Target == "." || r.Port == 0 })
		if len(records) == 0 {
			problem = unresolved(s.name, err)
		}
		for _, r := range records[:min(len(records), maxListed)] { // sorted by priority
			all = append(all, listing{net.JoinHostPort(r.Target, strconv.Itoa(int(r.Port))), s.priority + int(r.Priority-records[0].Priority)})
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lookedUp = time.Now()
	if n.closed.Load() {
		return errClosed
	}
	if err := n.relist(all, problem == nil); err != nil {
		return invalid("invalid SRV record: %v", err)
	}
	return problem
}

func unresolved(name string, err error) *Error {
	cause := "no SRV record points to a node"
	if dns, ok := errors.AsType[*net.DNSError](err); ok && !dns.IsNotFound {
		cause = dns.Err
	}
	return &Error{Reason: ErrUnavailable, Message: fmt.Sprintf("no node found in DNS for %s: %s; check the records, or CONCLAVE_ADDR", name, cause)}
}

// relist adds the nodes of the records, which come shuffled by their weights. If these are all
// records, it forgets the nodes that have been missing for a while. The caller holds mu.
func (n *nodes) relist(records []listing, complete bool) error {
	list := slices.Clone(n.list)
	for _, m := range list {
		if m.service && complete {
			m.unlisted++
		}
	}
	for place, r := range records {
		i := slices.IndexFunc(list, func(m *node) bool { return m.address == r.address })
		if i < 0 {
			m, err := n.connect(r.address)
			if err != nil {
				n.list = list
				return err
			}
			m.service, m.lot = true, place
			i, list = len(list), append(list, m)
		}
		list[i].unlisted, list[i].priority = 0, r.priority
	}
	n.list = slices.DeleteFunc(list, func(m *node) bool {
		if m.unlisted < forgetAfter {
			return false
		}
		_ = m.conn.Close()
		return true
	})
	if current := n.current.Load(); current != nil && !slices.Contains(n.list, current) {
		n.current.Store(n.best())
	}
	return nil
}
