package server

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/hcl/v2"
	"github.com/hashicorp/hcl/v2/hclsimple"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/auditlog/auditsink"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/operate/seals"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/consolelink"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/textfile"
	"github.com/conclave-secrets/conclave/lifecycle/enrollment"
)

// Config is the configuration file of a node. The comments of its fields, and those of its blocks,
// are the text of docs/reference/configuration.md.
//
//	node_id   = "n1"
//	data_dir  = "/var/lib/conclave"
//	advertise = "10.0.0.1"
//	listen {
//	  http = ":8200"
//	}
type Config struct {
	// NodeID is the name of this node. It must be unique in the cluster.
	NodeID string `hcl:"node_id"`
	// DataDir is the absolute path of the data directory. The directory must be owned by the
	// server's user and be inaccessible to other users.
	DataDir string `hcl:"data_dir"`
	// Advertise is the hostname or IP address, without a port, at which other nodes and clients
	// reach this node. Default: the machine's hostname.
	Advertise string `hcl:"advertise,optional"`
	// ClientAddress is where clients reach the cluster, such as a load balancer, as HOST or
	// HOST:PORT with the gRPC port. Invitations, enrollment tokens and snippets have it, and it is
	// added to `names`. Default: the addresses of all nodes.
	ClientAddress string `hcl:"client_address,optional"`
	// Names are additional hostnames and IP addresses for the node certificate, such as the name of
	// a load balancer. Default: none.
	Names []string `hcl:"names,optional"`
	// Peers are hostnames or IP addresses of other nodes, with the gossip port if it differs from
	// this node's. While it has no leader, the node contacts them in addition to the addresses that
	// it remembers. They are needed only if all nodes changed their addresses while the cluster was
	// down. Default: none.
	Peers []string `hcl:"peers,optional"`
	// Datacenter is the datacenter label of this node. The cluster spreads voters across
	// datacenters. Default: none.
	Datacenter string `hcl:"datacenter,optional"`
	// Zone is the zone label of this node. The cluster spreads voters across the zones of a
	// datacenter. Default: none.
	Zone string `hcl:"zone,optional"`
	// Replica makes the node join as a read replica, which never votes. After the join, use
	// `conclave operator role` to change the role. Default: `false`.
	Replica bool `hcl:"replica,optional"`
	// UI serves the [web console](../get-started/console.md) at `/ui/` on the HTTP port. Browsers
	// must use the `advertise` address, one of `names` or `listen.tls_names`, or localhost.
	// Default: `false`.
	UI bool `hcl:"ui,optional"`
	// UIURL is the address at which people open the web console, such as
	// `"https://conclave.example.com:8200"`. Browsers must trust its certificate. It turns on `ui`,
	// and invitations, approval events and commands link to it. Default: none.
	UIURL string `hcl:"ui_url,optional"`
	// CertificateTTL is the validity period of node certificates, at least `30s`. A node renews its
	// certificate when a third of the period is left. Default: `"720h"`.
	CertificateTTL string `hcl:"certificate_ttl,optional"`
	// ElectionTimeout is how long the leader may be silent before the other nodes elect a new one,
	// from `1s` to `1m`. Use at least three times the longest round trip between nodes. Default:
	// `"2s"`.
	ElectionTimeout string `hcl:"election_timeout,optional"`
	// AuditSinkDir is the directory for the files and Unix sockets of [audit
	// sinks](../govern/siem.md) that are added through the API. It must be outside `data_dir`.
	// Default: none, which allows no such files.
	AuditSinkDir string      `hcl:"audit_sink_dir,optional"`
	AuditSinks   []AuditSink `hcl:"audit_sink,block"`
	// CatchUpMbps limits the rate, in megabits per second, at which this node as the leader sends
	// data to nodes in other datacenters that are catching up. The maximum is 10000, and 0 means no
	// limit. Default: `0`.
	CatchUpMbps int     `hcl:"catch_up_mbps,optional"`
	Listen      *Listen `hcl:"listen,block"`
	Audit       *Audit  `hcl:"audit,block"`
	Seals       []Seal  `hcl:"seal,block"`

	Kubernetes       *Kubernetes       `hcl:"kubernetes,block"`
	InitialSnapshots *InitialSnapshots `hcl:"initial_snapshots,block"`
	OutboundProxy    *OutboundProxy    `hcl:"outbound_proxy,block"`
	SyncTokenFiles   []SyncTokenFile   `hcl:"sync_token_file,block"`

	file                            string // that the configuration was read from
	seals                           map[string]seals.Configured
	sinks                           auditsink.Config
	certificateTTL, electionTimeout time.Duration
	proxies                         proxies
	audit                           auditSettings
	outboundProxy                   *outbound.Proxy
	reserved                        *reservedPorts // nil unless ports were reserved
}

// Listen configures the ports of a node.
type Listen struct {
	// HTTP is the address of Vault's HTTP API. Default: `":8200"`.
	HTTP string `hcl:"http,optional"`
	// HTTPCertificate requires a client certificate issued by the cluster on the HTTP port. Clients
	// still need a token or a login. Default: `false`.
	HTTPCertificate bool `hcl:"http_certificate,optional"`
	// TLSCertFile is the absolute path of [your own certificate](../operate/own-certificate.md) for
	// the HTTP port, with its intermediates. It is reloaded when it changes. Default: none.
	TLSCertFile string `hcl:"tls_cert_file,optional"`
	// TLSKeyFile is the absolute path of the private key for `tls_cert_file`. Default: the same
	// file.
	TLSKeyFile string `hcl:"tls_key_file,optional"`
	// TLSNames are the hostnames and IP addresses for which `tls_cert_file` is served. One IP
	// address selects it for all clients that connect by address. Other clients get the node
	// certificate. Default: the hostnames in `names`.
	TLSNames *[]string `hcl:"tls_names,optional"` // a pointer keeps Listen comparable, as released
	// API is the address of the gRPC API, which the CLI and the Go SDK use. Default: `":8210"`.
	API string `hcl:"api,optional"`
	// Peer is the address for Raft and other traffic between nodes. Default: `":8211"`.
	Peer string `hcl:"peer,optional"`
	// Gossip is the TCP and UDP address on which nodes discover each other. Default: `":8212"`.
	Gossip string `hcl:"gossip,optional"`
	// Telemetry is the address of `/metrics`, `/healthz` and `/readyz`, which use plain HTTP
	// without authentication. Default: `"127.0.0.1:8213"`.
	Telemetry string `hcl:"telemetry,optional"`
	// Public is the address of a plain HTTP port that serves only CA certificates, revocation lists
	// and OCSP responses, such as `":8280"`. Default: none.
	Public string `hcl:"public,optional"`

	Proxy *Proxy `hcl:"proxy,block"`
}

// Proxy names the proxies that a node trusts to report the addresses of clients.
type Proxy struct {
	// ForwardedForAddrs are the IP addresses or CIDR blocks of the proxies whose `X-Forwarded-For`
	// header is trusted on the HTTP ports. See [Proxies](../operate/proxies.md). Default: none.
	ForwardedForAddrs []string `hcl:"x_forwarded_for_authorized_addrs,optional"`
	// ForwardedForHopSkips is the number of addresses to skip at the end of `X-Forwarded-For`: one
	// for each proxy in a chain after the first. Default: `0`.
	ForwardedForHopSkips int `hcl:"x_forwarded_for_hop_skips,optional"`
	// ProtocolAddrs are the IP addresses or CIDR blocks of the proxies that use the PROXY protocol,
	// version 1 or 2. Every connection from these addresses must start with a PROXY header.
	// Default: none.
	ProtocolAddrs []string `hcl:"proxy_protocol_authorized_addrs,optional"`
	// ProtocolPorts are the ports on which those proxies use the PROXY protocol: `"http"`, `"api"`
	// or both. The `public` port follows `"http"`. Default: both.
	ProtocolPorts []string `hcl:"proxy_protocol_ports,optional"`
}

// Audit configures the audit log of a node.
type Audit struct {
	// Compress compresses each closed log file with Zstandard, as `N.jsonl.zst`. Default: `false`.
	Compress bool `hcl:"compress,optional"`
	// MaxAge deletes a closed log file when its newest record is older, such as `"400d"`. The
	// minimum is `1d`. Default: no limit.
	MaxAge string `hcl:"max_age,optional"`
	// MaxSize deletes the oldest closed log files while the log is larger, such as `"50GiB"`. The
	// minimum is `8MiB`. Default: no limit.
	MaxSize string `hcl:"max_size,optional"`
	// DeleteUndelivered lets `max_size` delete records that a sink has not delivered. Without it,
	// the log grows until the sink recovers or the disk is full. Default: `false`.
	DeleteUndelivered bool `hcl:"delete_undelivered,optional"`
	// CheckpointInterval is the time between two signed checkpoints while this node leads and
	// records are being written, from `1s` to `1h`. Default: `"1m"`.
	CheckpointInterval string `hcl:"checkpoint_interval,optional"`
	// CheckpointFile is the absolute path of a file in which the node keeps the newest checkpoint,
	// to [detect a rollback](../govern/audit-verification.md#detect-a-rollback) of all disks. It
	// must be on storage that is not restored together with `data_dir`. Default: none.
	CheckpointFile string `hcl:"checkpoint_file,optional"`
}

// ReadConfig reads and checks a file. The error names all problems.
func ReadConfig(path string) (*Config, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	c := &Config{file: path}
	if err := hclsimple.Decode(path, text, configFunctions, c); err != nil {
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
		add("data_dir must be an absolute path")
	}
	if c.Advertise == "" {
		c.Advertise, _ = os.Hostname()
	}
	ip := net.ParseIP(c.Advertise)
	if c.Advertise == "" || ip.IsUnspecified() || ip == nil && strings.ContainsAny(c.Advertise, ":/") {
		add("advertise must be the hostname or IP address at which other nodes and clients reach this node, without a port")
	}
	if host := c.clientHost(); c.ClientAddress != "" && (ca.CheckHosts([]string{host}) != nil || enrollment.CheckAddresses(c.clientAddresses()) != nil) {
		add("client_address must be a hostname or an IP address, with an optional port and without a scheme")
	} else if host != "" && !slices.Contains(c.Names, host) {
		c.Names = append(c.Names, host)
	}
	if origin, err := consolelink.Parse(c.UIURL); err == nil {
		c.UI, c.UIURL = true, string(origin)
	} else if c.UIURL != "" {
		add("ui_url: %w", err)
	}
	if err := ca.CheckHosts(c.Names); err != nil {
		add("names: %w", err)
	}
	c.checkSyncTokenFiles(add)
	c.outboundProxy = c.OutboundProxy.check(add)
	c.certificateTTL = 0
	if c.CertificateTTL != "" {
		d, ok := span.Parse(c.CertificateTTL)
		if !ok || d < 30*time.Second {
			add("certificate_ttl must be a duration of at least 30s, such as 720h")
		}
		c.certificateTTL = d
	}
	c.electionTimeout = 0
	if c.ElectionTimeout != "" {
		d, ok := span.Parse(c.ElectionTimeout)
		if !ok || d < time.Second || d > time.Minute {
			add("election_timeout must be a duration from 1s to 1m, such as 5s")
		}
		c.electionTimeout = d
	}
	if c.CatchUpMbps < 0 || c.CatchUpMbps > 10_000 {
		add("catch_up_mbps must be from 1 to 10000 megabits per second, or 0 for no limit")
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
			add("listen.%s must be an address with a port, such as %q", l.name, l.usual)
		}
	}
	if _, port, _ := net.SplitHostPort(c.Listen.Public); c.Listen.Public != "" {
		if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
			add(`listen.public must be an address with a port, such as ":8280"`)
		}
	}
	c.checkTLSSettings(add)
	var wrong []error
	c.proxies, wrong = c.Listen.Proxy.check()
	problems = append(problems, wrong...)
	c.audit, wrong = c.Audit.check(c.DataDir)
	problems = append(problems, wrong...)
	problems = append(problems, c.Kubernetes.check(c.NodeID)...)
	if _, err := c.InitialSnapshots.schedule(); err != nil {
		add("%w", err)
	}
	for _, p := range c.Peers {
		if host, port, err := net.SplitHostPort(c.gossipOf(p)); err != nil || host == "" || port == "" || strings.ContainsAny(host, "/ ") {
			add("peers: %q is not a valid hostname or IP address", p)
		}
	}
	c.seals, wrong = c.checkSeals()
	problems = append(problems, wrong...)
	c.sinks, wrong = c.checkSinks()
	return errors.Join(append(problems, wrong...)...)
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

func (c *Config) clientHost() string {
	if host, _, err := net.SplitHostPort(c.ClientAddress); err == nil {
		return host
	}
	return c.ClientAddress
}

// clientAddresses is nil without ClientAddress.
func (c *Config) clientAddresses() []string {
	if c.ClientAddress == "" {
		return nil
	}
	if c.clientHost() != c.ClientAddress {
		return []string{c.ClientAddress}
	}
	_, port, _ := net.SplitHostPort(cmp.Or(c.Listen.API, ":8210"))
	return []string{net.JoinHostPort(c.ClientAddress, port)}
}

// HealthURL is what an outside monitor requests.
func (c *Config) HealthURL() string {
	_, port, _ := net.SplitHostPort(c.Listen.HTTP)
	return "https://" + net.JoinHostPort(cmp.Or(c.clientHost(), c.Advertise), port) + "/v1/sys/health"
}

// VaultURL is where clients of Vault's API reach the node.
func (c *Config) VaultURL() string { return "https://" + c.reach(c.Listen.HTTP) }

// APIAddress is where clients reach the node.
func (c *Config) APIAddress() string { return c.reach(c.Listen.API) }
