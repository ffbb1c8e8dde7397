package redis

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A server lists only the replicas that are connected now, and one that restarts keeps its users.
// So the configured server records which replica has which account, where any leader finds it: in a
// disabled user per replica, whose set of password hashes holds the hashes of the usernames. A
// replica is recorded whenever a check or a change reaches it, and only an operator deletes that.
//
//	user conclave-replica:10.0.0.2:6379 off #<SHA-256 of a username> ... -@all
const ledgerPrefix = "conclave-replica:"

// replicaPatience keeps one replica from using up the deadline of a change.
const replicaPatience = 3 * time.Second

// results has the outcome for each other server, by address.
type results map[string]error

// failure describes the first server that failed, or is "".
func (r results) failure() string {
	for _, address := range slices.Sorted(maps.Keys(r)) {
		if err := r[address]; err != nil {
			return strings.TrimPrefix(fault.From(err).Msg, "Redis: ")
		}
	}
	return ""
}

// each calls f for the configured server. If that succeeds, it calls f for each server that
// replicates with it in either direction, and for those in recorded. These fail independently. A
// server that the rules for addresses forbid is skipped.
func (s *server) each(ctx context.Context, recorded []string, f func(context.Context, *redis.Client) error) (results, error) {
	connected, err := s.visit(ctx, s.address, f)
	if err != nil {
		return nil, explain(err)
	}
	others, seen := results{}, map[string]bool{s.address: true}
	for queue := slices.Concat(connected, recorded); len(queue) > 0; queue = queue[1:] {
		address := queue[0]
		if seen[address] {
			continue
		}
		seen[address] = true
		limit, cancel := context.WithTimeout(ctx, replicaPatience)
		more, err := s.visit(limit, address, f)
		cancel()
		if fault.Is(explain(err), fault.Unavailable) {
			s.disconnect(address)
		}
		if fault.Is(err, fault.Invalid) && !slices.Contains(recorded, address) {
			continue
		}
		others[address] = explainReplica(err, address, slices.Contains(recorded, address))
		queue = append(queue, more...)
	}
	return others, nil
}

// visit calls f for one server, and returns its neighbors.
func (s *server) visit(ctx context.Context, address string, f func(context.Context, *redis.Client) error) ([]string, error) {
	c := s.client(address)
	if err := f(ctx, c); err != nil {
		return nil, err
	}
	info, err := c.Info(ctx, "replication").Result()
	return neighbours(info), err
}

func explainReplica(err error, address string, recorded bool) error {
	if err = explain(err); err == nil {
		return nil
	}
	msg := strings.TrimPrefix(fault.From(err).Msg, "Redis: ")
	if fault.Is(err, fault.Unauthenticated) {
		msg += "; copy the users of the primary to the replica"
	}
	if recorded {
		msg += fmt.Sprintf("; if the replica is permanently gone, run ACL DELUSER %s%s on the primary", ledgerPrefix, address)
	}
	return fault.New(fault.Precondition, "Redis: replica %s: %s", address, msg)
}

// neighbours reads the addresses of other servers from INFO replication:
//
//	master_host:10.0.0.1
//	master_port:6379
//	slave0:ip=10.0.0.2,port=6379,state=online,offset=1,lag=0
func neighbours(info string) []string {
	var all []string
	fields := map[string]string{}
	for line := range strings.Lines(info) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
		if !strings.HasPrefix(name, "slave") || !strings.HasPrefix(value, "ip=") {
			continue
		}
		replica := map[string]string{}
		for part := range strings.SplitSeq(value, ",") {
			k, v, _ := strings.Cut(part, "=")
			replica[k] = v
		}
		all = append(all, net.JoinHostPort(replica["ip"], replica["port"]))
	}
	if fields["role"] == "slave" {
		all = append(all, net.JoinHostPort(fields["master_host"], fields["master_port"]))
	}
	return all
}

// ledger has the hashes of the usernames on each replica, by address.
type ledger map[string][]string

func (s *server) ledger(ctx context.Context) (ledger, error) {
	c, all := s.client(s.address), ledger{}
	names, err := c.Do(ctx, "ACL", "USERS").StringSlice()
	for _, name := range names {
		if address, ok := strings.CutPrefix(name, ledgerPrefix); ok && err == nil && address != s.address {
			all[address], _, err = passwords(ctx, c, name)
		}
	}
	return all, explain(err)
}

// addresses returns all recorded replicas.
func (l ledger) addresses() []string { return slices.Sorted(maps.Keys(l)) }

// holding returns the replicas that are known to have an account.
func (l ledger) holding(name string) []string {
	return slices.DeleteFunc(l.addresses(), func(address string) bool { return !slices.Contains(l[address], hash(name)) })
}

// recordUsers records a replica with the users that it has, which an operator may have copied
// there.
func (s *server) recordUsers(ctx context.Context, l ledger, at *redis.Client) error {
	address := at.Options().Addr
	if address == s.address {
		return nil
	}
	names, err := at.Do(ctx, "ACL", "USERS").StringSlice()
	known := map[string]bool{}
	for _, one := range l[address] {
		known[one] = true
	}
	names = slices.DeleteFunc(names, func(name string) bool { return known[hash(name)] || strings.HasPrefix(name, ledgerPrefix) })
	if err != nil || len(names) == 0 {
		return err
	}
	return s.record(ctx, at, names...)
}

// record notes that a server has accounts, or is about to get them.
func (s *server) record(ctx context.Context, at *redis.Client, names ...string) error {
	address, c := at.Options().Addr, s.client(s.address)
	if address == s.address {
		return nil
	}
	if err := checkName(address); err != nil {
		return fault.New(fault.Precondition, "Redis: the replica announces an invalid address")
	}
	command := []any{"ACL", "SETUSER", ledgerPrefix + address, "off"}
	for _, name := range names {
		command = append(command, "#"+hash(name))
	}
	if err := c.Do(ctx, command...).Err(); err != nil {
		return err
	}
	return save(ctx, c)
}

// forget removes an account from the records of the replicas that no longer have it.
func (s *server) forget(ctx context.Context, l ledger, others results, name string) (err error) {
	c, changed := s.client(s.address), false
	for _, address := range l.holding(name) {
		if failed, visited := others[address]; visited && failed == nil {
			err, changed = cmp.Or(err, c.Do(ctx, "ACL", "SETUSER", ledgerPrefix+address, "!"+hash(name)).Err()), true
		}
	}
	if err == nil && changed {
		err = save(ctx, c)
	}
	return explain(err)
}

// rejectFor is the error of a change that a replica prevents. The configured server works.
func rejectFor(failure string) error {
	return engine.Reject(fault.New(fault.Precondition, "Redis: %s", failure))
}
