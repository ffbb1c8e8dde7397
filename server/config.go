package server

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsimple"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

// Config is the configuration file of a node.
//
//	node_id   = "n1"
//	data_dir  = "/var/lib/conclave"
//	advertise = "10.0.0.1"            # the host name or address that others reach this node by
//	names     = ["vault.example.com"] # optional, what else clients call it, such as the name of a load balancer
//	peers     = ["10.0.0.2"]          # optional, where other nodes are if all have moved while the cluster was down
//	datacenter = "dc1"                # optional labels
//	zone       = "a"
//	replica    = true                 # optional, it joins as a node that never votes
//	listen {                          # optional, these are the defaults
//	  http      = ":8200"             # with http_certificate = true only for those who have a certificate of the cluster
//	  api       = ":8210"
//	  peer      = ":8211"
//	  gossip    = ":8212"
//	  telemetry = "127.0.0.1:8213"
//	}
type Config struct {
	NodeID    string `hcl:"node_id"`
	DataDir   string `hcl:"data_dir"`
	Advertise string `hcl:"advertise,optional"`
	// Names are further host names and IP addresses that the node's certificate is to have.
	Names []string `hcl:"names,optional"`
	// Peers are host names or addresses of other nodes, with the port of their gossip unless it is
	// the same as here. A node asks them as long as it has no leader, besides the addresses that it
	// remembers.
	Peers      []string `hcl:"peers,optional"`
	Datacenter string   `hcl:"datacenter,optional"`
	Zone       string   `hcl:"zone,optional"`
	// Replica makes the node join as one that never votes. After the join its role is a record of
	// the cluster, which 'conclave operator role' changes.
	Replica bool `hcl:"replica,optional"`
	// CertificateTTL is how long the certificates of nodes are valid; they renew themselves.
	// Default: 720h.
	CertificateTTL string `hcl:"certificate_ttl,optional"`
	// ElectionTimeout is how long a leader may be silent before the others elect a new one.
	// Default: 2s. A third of it outlasts a round trip between any two nodes.
	ElectionTimeout string `hcl:"election_timeout,optional"`
	// CatchUpMbps bounds what this node, as the leader, sends to members in other datacenters while
	// they catch up, in megabits a second. Default: no bound.
	CatchUpMbps int     `hcl:"catch_up_mbps,optional"`
	Listen      *Listen `hcl:"listen,block"`

	certificateTTL, electionTimeout time.Duration
}

// Listen names the addresses of a node's ports.
type Listen struct {
	// HTTP is for clients of Vault's API, and API for those of gRPC.
	HTTP string `hcl:"http,optional"`
	// HTTPCertificate lets nobody connect to HTTP without a certificate of the cluster. Besides,
	// callers need a token or a login as always.
	HTTPCertificate bool `hcl:"http_certificate,optional"`

	API       string `hcl:"api,optional"`
	Peer      string `hcl:"peer,optional"`
	Gossip    string `hcl:"gossip,optional"`
	Telemetry string `hcl:"telemetry,optional"`
}

// ReadConfig reads and checks a file. The error names all problems.
func ReadConfig(path string) (*Config, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	c := new(Config)
	if err := hclsimple.Decode(path, text, nil, c); err != nil {
		return nil, allProblems(err)
	}
	return c, c.Check()
}

// allProblems makes a line of each problem. HCL itself names the first and counts the rest.
func allProblems(err error) error {
	var found hcl.Diagnostics
	if !errors.As(err, &found) {
		return err
	}
	var problems []error
	for _, p := range found {
		where := ""
		if p.Subject != nil && !p.Subject.Empty() {
			where = fmt.Sprintf("line %d: ", p.Subject.Start.Line)
		}
		problems = append(problems, fmt.Errorf("%s%s", where, p.Detail))
	}
	return errors.Join(problems...)
}

// Check sets the defaults and returns all problems at once.
func (c *Config) Check() error {
	var problems []error
	add := func(format string, args ...any) { problems = append(problems, fmt.Errorf(format, args...)) }
	if err := member.CheckNodeID(c.NodeID); err != nil {
		add("node_id: %w", err)
	}
	if !filepath.IsAbs(c.DataDir) {
		add("data_dir is an absolute path")
	}
	if c.Advertise == "" {
		c.Advertise, _ = os.Hostname()
	}
	ip := net.ParseIP(c.Advertise)
	if c.Advertise == "" || ip.IsUnspecified() || ip == nil && strings.ContainsAny(c.Advertise, ":/") {
		add("advertise is the host name or address that the other nodes and the clients reach this node by, without a port")
	}
	if err := ca.CheckHosts(c.Names); err != nil {
		add("names: %w", err)
	}
	c.certificateTTL = 0
	if c.CertificateTTL != "" {
		d, err := time.ParseDuration(c.CertificateTTL)
		if err != nil || d < 30*time.Second {
			add("certificate_ttl is a duration of 30s at least, such as 720h")
		}
		c.certificateTTL = d
	}
	c.electionTimeout = 0
	if c.ElectionTimeout != "" {
		d, err := time.ParseDuration(c.ElectionTimeout)
		if err != nil || d < time.Second || d > time.Minute {
			add("election_timeout is a duration from 1s to 1m, such as 5s")
		}
		c.electionTimeout = d
	}
	if c.CatchUpMbps < 0 || c.CatchUpMbps > 10_000 {
		add("catch_up_mbps is a number of megabits a second from 1 to 10000, or 0 for no limit")
	}
	if c.Listen == nil {
		c.Listen = new(Listen)
	}
	for _, l := range []struct {
		name  string
		value *string
		usual string
	}{
		{"http", &c.Listen.HTTP, ":8200"},
		{"api", &c.Listen.API, ":8210"},
		{"peer", &c.Listen.Peer, ":8211"},
		{"gossip", &c.Listen.Gossip, ":8212"},
		{"telemetry", &c.Listen.Telemetry, "127.0.0.1:8213"},
	} {
		if *l.value == "" {
			*l.value = l.usual
		}
		_, port, err := net.SplitHostPort(*l.value)
		if n, wrong := strconv.ParseUint(port, 10, 16); err != nil || wrong != nil || n == 0 {
			add("listen.%s is an address with a port, such as %q", l.name, l.usual)
		}
	}
	for _, p := range c.Peers {
		if host, port, err := net.SplitHostPort(c.gossipOf(p)); err != nil || host == "" || port == "" || strings.ContainsAny(host, "/ ") {
			add("peers: %q is no host name or address of a node", p)
		}
	}
	return errors.Join(problems...)
}

// gossipOf returns the address of the gossip of a node that Peers names.
func (c *Config) gossipOf(peer string) string {
	if _, _, err := net.SplitHostPort(peer); err == nil {
		return peer
	}
	_, port, _ := net.SplitHostPort(c.Listen.Gossip)
	return net.JoinHostPort(peer, port)
}

// place is where this node is, as its cluster records it.
func (c *Config) place() *peerv1.MemberRecord {
	return &peerv1.MemberRecord{
		PeerAddress: c.reach(c.Listen.Peer), ApiAddress: c.reach(c.Listen.API), GossipAddress: c.reach(c.Listen.Gossip), HttpAddress: c.reach(c.Listen.HTTP),
		Datacenter: c.Datacenter, Zone: c.Zone,
	}
}

// reach is where others reach one of the ports.
func (c *Config) reach(listen string) string {
	_, port, _ := net.SplitHostPort(listen)
	return net.JoinHostPort(c.Advertise, port)
}

// VaultURL is where clients of Vault's API reach the node.
func (c *Config) VaultURL() string { return "https://" + c.reach(c.Listen.HTTP) }

// APIAddress is where clients reach the node.
func (c *Config) APIAddress() string { return c.reach(c.Listen.API) }
