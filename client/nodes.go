package client

import (
	"errors"
	"math/rand/v2"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"

	"github.com/conclave-secrets/conclave/crypto/ca"
)

// nodes decides which node gets a call. Calls stay with the home node and leave it when it fails;
// writes prefer the leader as soon as a node has told where it is.
type nodes struct {
	config  *Config
	trust   atomic.Pointer[ca.Trust]
	headers []string // key, value, ... of every call
	token   atomic.Pointer[string]

	list    []*node
	home    int32
	current atomic.Int32 // in list
	left    atomic.Int64 // when home was left or last looked after, in Unix nanoseconds

	leader atomic.Pointer[node]
	mu     sync.Mutex
	extra  []*node // leaders that are not in list, the latest last
	closed atomic.Bool
}

const (
	defaultPort = "8210"
	// homeAfter is how long calls stay away from a home node that failed.
	homeAfter = 15 * time.Second
	// maxExtra bounds the connections to leaders whose addresses are not in the config. Addresses
	// may change for ever.
	maxExtra = 8
)

func newNodes(config *Config) (*nodes, error) {
	n := &nodes{config: config}
	var problems []error
	if certificates, err := ca.ParseCertificates(config.CA); err != nil || len(certificates) == 0 {
		problems = append(problems, invalid("the cluster's CA (CONCLAVE_CACERT) is no certificate in PEM"))
	} else {
		n.trust.Store(ca.NewTrust(certificates...))
	}
	if len(config.Addresses) == 0 {
		problems = append(problems, invalid("no address of a node is given (CONCLAVE_ADDR)"))
	}
	if _, err := n.identity(); err != nil {
		problems = append(problems, err)
	}
	if config.Token != "" && (config.Method != "" || config.Proof != nil) || config.Proof != nil && config.Method == "" {
		problems = append(problems, invalid("a call has one identity: a token, or an auth method (CONCLAVE_AUTH) with what it wants to see"))
	}
	for _, address := range config.Addresses {
		member, err := n.connect(address)
		if err != nil {
			problems = append(problems, err)
			continue
		}
		n.list = append(n.list, member)
	}
	if err := errors.Join(problems...); err != nil {
		return nil, errors.Join(err, n.close())
	}
	if !config.InOrder {
		n.home = rand.Int32N(int32(len(n.list)))
	}
	n.current.Store(n.home)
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
		return nil, invalid("the address of a node is no URL: write host:port with the gRPC port, by default %s", net.JoinHostPort(at.Hostname(), defaultPort))
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		host, port, err = net.SplitHostPort(net.JoinHostPort(address, defaultPort))
	}
	if err != nil || host == "" || strings.Contains(host, ":") && net.ParseIP(host) == nil {
		return nil, invalid("%q is no address of a node: write host:port", address)
	}
	return newNode(n, net.JoinHostPort(host, port))
}

// choose returns the node for the next attempt.
func (n *nodes) choose(w way) *node {
	if w != read {
		if leader := n.leader.Load(); leader != nil && leader.ready() {
			return leader
		}
	}
	current := n.current.Load()
	if current != n.home {
		current = n.returnHome(current)
	}
	return n.list[current]
}

func (n *nodes) returnHome(current int32) int32 {
	left, now := n.left.Load(), time.Now().UnixNano()
	if now-left < int64(homeAfter) || !n.left.CompareAndSwap(left, now) {
		return current
	}
	home := n.list[n.home]
	if !home.ready() {
		home.conn.Connect()
		return current
	}
	n.current.CompareAndSwap(current, n.home)
	return n.home
}

// leave moves calls away from a node that has failed. Of many goroutines that saw it fail, one
// moves them all.
func (n *nodes) leave(failed *node) {
	n.leader.CompareAndSwap(failed, nil)
	current := n.current.Load()
	if n.list[current] != failed || len(n.list) == 1 {
		return
	}
	if n.current.CompareAndSwap(current, (current+1)%int32(len(n.list))) {
		n.left.Store(time.Now().UnixNano())
	}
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
	leader.conn.Connect()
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
	conn    *grpc.ClientConn
	link    link
	extra   bool // not in the config
}

func (m *node) ready() bool { return m.conn.GetState() == connectivity.Ready }
