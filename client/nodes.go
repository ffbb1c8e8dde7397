package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/conclave-secrets/conclave/crypto/ca"
)

// nodes decides which node gets a call. Calls stay with the current node and leave it when it
// fails; nearest.go says for which. Writes prefer the leader as soon as a node has told where it
// is.
type nodes struct {
	config  *Config
	trust   atomic.Pointer[ca.Trust]
	parsed  atomic.Pointer[parsedIdentity] // the last result of identity
	headers []string                       // key, value, ... of every call
	token   *atomic.Pointer[string]        // shared by the clusters of a pair
	outage  *atomic.Pointer[outage]        // also shared
	pair    *pair                          // set if learned is

	learned *learned // nil unless the addresses are those of a saved context
	login   loginRenewal

	names   []srvName            // of the SRV records among the addresses
	current atomic.Pointer[node] // in list; nil until the first call has chosen
	leader  atomic.Pointer[node]
	stale   atomic.Pointer[node] // has answered the last call that may be stale; see staleRead.choose
	due     atomic.Int64         // when the next call starts a survey, in nanoseconds since start
	placed  atomic.Bool          // current was chosen as the nearest node, and not for lack of another
	start   time.Time

	mu        sync.Mutex
	list      []*node // replaced, never changed
	extra     []*node // leaders that are not in list, the latest last
	first     *firstChoice
	lookedUp  time.Time
	forwards  int // writes in a row that followers forwarded, less than linger apart
	forwarded time.Time
	closed    atomic.Bool

	ctx   context.Context // of the work beside the calls
	end   context.CancelFunc
	tasks sync.WaitGroup
}

const (
	defaultPort = "8210"
	// maxExtra bounds the connections to leaders whose addresses are not in the config. Addresses
	// may change for ever.
	maxExtra = 8
	// directAfter is how many forwarded writes are worth a connection to the leader. Otherwise a
	// whole fleet would connect to it to confirm one change.
	directAfter = 3
)

func newNodes(config *Config) (*nodes, error) {
	n := &nodes{config: config, start: time.Now(), token: new(atomic.Pointer[string]), outage: new(atomic.Pointer[outage])}
	n.ctx, n.end = context.WithCancel(context.Background())
	n.learned = newLearned(n)
	var problems []error
	if certificates, err := ca.ParseCertificates(config.CA); err != nil || len(certificates) == 0 {
		problems = append(problems, invalid("the cluster's CA (CONCLAVE_CACERT) is not a PEM certificate"))
	} else {
		n.trust.Store(ca.NewTrust(certificates...))
	}
	if len(config.Addresses) == 0 {
		problems = append(problems, invalid("no node address is configured (CONCLAVE_ADDR)"))
	}
	if _, err := n.identity(); err != nil {
		problems = append(problems, err)
	}
	if config.Token != "" && (config.Method != "" || config.Proof != nil) || config.Proof != nil && config.Method == "" {
		problems = append(problems, invalid("use only one identity: a token, or an auth method (CONCLAVE_AUTH) with its credential"))
	}
	for i, address := range config.Addresses {
		priority := 0
		if config.InOrder {
			priority = i << 16 // above the priorities of SRV records
		}
		if isService(address) {
			n.names = append(n.names, srvName{address, priority})
			continue
		}
		member, err := n.connect(address)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		member.priority, member.lot = priority, rand.Int()
		n.list = append(n.list, member)
	}
	if n.learned != nil && len(problems) == 0 {
		p, err := newPair(n)
		n.pair, problems = p, append(problems, err)
	}
	if err := errors.Join(problems...); err != nil {
		return nil, errors.Join(err, n.close())
	}
	if n.names == nil && (config.InOrder || len(n.list) == 1) {
		n.settle(n.list[0])
	}
	if config.Token != "" {
		n.token.Store(&config.Token)
	}
	if config.Method != "" {
		n.headers = append(n.headers, "conclave-auth", config.Method)
	}
	if config.Role != "" {
		n.headers = append(n.headers, "conclave-role", config.Role)
	}
	if config.Namespace != "" {
		n.headers = append(n.headers, "conclave-namespace", config.Namespace)
	}
	return n, nil
}

func (n *nodes) connect(address string) (*node, error) {
	if at, err := url.Parse(address); err == nil && at.Hostname() != "" { // as VAULT_ADDR has it
		return nil, invalid("a node address must not be a URL: use host:port with the gRPC port, by default %s", net.JoinHostPort(at.Hostname(), defaultPort))
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port, err = net.SplitHostPort(net.JoinHostPort(address, defaultPort))
	}
	if err != nil || host == "" || strings.Contains(host, ":") && net.ParseIP(host) == nil {
		return nil, invalid("invalid node address %q: use host:port", address)
	}
	return newNode(n, net.JoinHostPort(host, port))
}

// choose returns the node for the next attempt. Call prepare before.
func (n *nodes) choose(w way) *node {
	if due := n.due.Load(); n.after(0) > due && n.due.CompareAndSwap(due, n.after(surveyEvery)) && !n.staysWithStream() {
		n.survey(nil)
	}
	if w != read {
		if leader := n.leader.Load(); leader != nil && leader.ready() {
			return leader
		}
	}
	return n.current.Load()
}

// backgroundKey marks the context of a request that nobody waits for.
type backgroundKey struct{}

// besideStream returns the node of the client's stream for a background request, and otherwise nil.
// A whole fleet confirms a change at once, and must not probe other nodes when that takes a while.
// Keepalives detect a frozen node.
func (n *nodes) besideStream(ctx context.Context) *node {
	if ctx.Value(backgroundKey{}) != nil {
		for _, m := range n.all() {
			if m.streaming() && m.ready() {
				return m
			}
		}
	}
	return nil
}

// leave moves calls away from a node that has failed. Of many goroutines that saw it fail, one
// moves them all.
func (n *nodes) leave(failed *node) {
	n.leader.CompareAndSwap(failed, nil)
	n.mu.Lock()
	failed.failed = time.Now()
	if n.current.Load() == failed {
		n.current.Store(n.best())
		n.placed.Store(false)
		n.due.Store(n.after(homeAfter))
	}
	if n.learned != nil && n.best().condition(time.Now()) != well {
		n.learned.dial()
	}
	n.mu.Unlock()
	n.survey(nil)
}

// all returns the nodes of the config, and the learned nodes that are in use.
func (n *nodes) all() []*node {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.list
}

// spawn runs a task beside the calls, unless the client is closed. The caller holds mu.
func (n *nodes) spawn(task func()) bool {
	if n.closed.Load() {
		return false
	}
	n.tasks.Go(task)
	return true
}

// lead notes what a follower said about the leader. Writes go there once the connection stands, so
// a leader that this client cannot reach changes nothing.
func (n *nodes) lead(address string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	leader := n.leader.Load()
	if leader == nil || leader.address != address {
		leader = n.find(address)
	}
	if leader == nil || n.closed.Load() {
		return
	}
	if time.Since(n.forwarded) > linger {
		n.forwards = 0
	}
	if n.forwards, n.forwarded = n.forwards+1, time.Now(); n.forwards >= directAfter {
		leader.conn.Connect()
	}
	n.leader.Store(leader)
}

// find returns the node at an address, connecting to it if it is new; nil if that is impossible.
func (n *nodes) find(address string) *node {
	for _, known := range [][]*node{n.list, n.extra} {
		if i := slices.IndexFunc(known, func(m *node) bool { return m.address == address }); i >= 0 {
			return known[i]
		}
	}
	m, err := n.connect(address)
	if err != nil || n.closed.Load() {
		return nil
	}
	m.extra = true
	if n.extra = append(n.extra, m); len(n.extra) > maxExtra {
		_ = n.extra[0].conn.Close()
		n.extra = slices.Delete(n.extra, 0, 1)
	}
	return m
}

func (n *nodes) close() error {
	n.end()
	defer n.tasks.Wait()
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed.Swap(true) {
		return nil
	}
	var errs []error
	for _, m := range slices.Concat(n.list, n.extra) {
		errs = append(errs, m.conn.Close())
	}
	return errors.Join(errs...)
}

// node is the connection to one node.
type node struct {
	address string
	conn    *channel
	link    link
	extra   bool // a leader that is not in list
	learned bool // in list, but not in the config
	nodes   *nodes
	standing
}

func (m *node) ready() bool { return m.conn.GetState() == connectivity.Ready }

func (m *node) streaming() bool { return m.conn.streams.Load() > 0 }
