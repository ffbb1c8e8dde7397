package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// dialPatience is how long Diagnose waits for a connection.
const dialPatience = 5 * time.Second

// diagnoseAgent tells the node that a request for its metrics is not from a monitor.
const diagnoseAgent = "conclave-diagnose"

var errNoAccess = errors.New("cannot tell whether the server is running; run the command as its user")

const noCluster = "the node belongs to no cluster yet, or its identity is unreadable"

func (d *diagnosis) checkTLS(_ context.Context, f *findings) {
	defer d.checkOwnCertificate(f)
	if d.identity == nil {
		f.add(Skipped, noCluster)
		return
	}
	pair, err := d.identity.tls()
	if err != nil {
		f.add(Failed, "%v", err)
		return
	}
	leaf, now := pair.Leaf, time.Now()
	_, _, err = ca.NewTrust(d.identity.succession.Trusted()...).Verify([]*x509.Certificate{leaf}, now)
	switch left := leaf.NotAfter.Sub(now); {
	case left < 0:
		f.add(Failed, "the node certificate expired at %s; the node renews it once it is unsealed", span.Date(leaf.NotAfter))
	case now.Before(leaf.NotBefore):
		f.add(Failed, "the node certificate is not valid before %s; check the clock", span.Date(leaf.NotBefore))
	case err != nil:
		f.add(Failed, "the cluster CA does not verify the node certificate: %v", err)
	case left < leaf.NotAfter.Sub(leaf.NotBefore)/4 && left > time.Hour:
		f.add(Warning, "the node certificate expires at %s and should have been renewed", span.Date(leaf.NotAfter))
	default:
		f.add(Passed, "the node certificate is valid until %s", span.Date(leaf.NotAfter))
	}
	for _, name := range append([]string{d.cfg.Advertise}, d.cfg.Names...) {
		if !slices.Contains(leaf.DNSNames, name) && leaf.VerifyHostname(name) != nil {
			f.add(Warning, "the node certificate does not include %s; the node requests a new one after a restart", name)
		}
	}
	if expires := d.identity.succession.Current.NotAfter; expires.Sub(now) < 90*24*time.Hour {
		f.add(Warning, "the cluster CA expires at %s; run 'conclave operator ca rotate'", span.Date(expires))
	}
}

func (d *diagnosis) checkPorts(ctx context.Context, f *findings) {
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	if _, err := net.DefaultResolver.LookupHost(ctx, d.cfg.Advertise); err != nil {
		f.add(Failed, "advertise does not resolve: %v", err)
	}
	if d.running {
		f.add(Skipped, "the server is running and has its ports")
		return
	}
	if errors.Is(d.unreadable, fs.ErrPermission) {
		f.add(Skipped, "%v", errNoAccess)
		return
	}
	l := d.cfg.Listen
	addresses := []string{l.HTTP, l.API, l.Peer, l.Gossip, l.Telemetry}
	if l.Public != "" {
		addresses = append(addresses, l.Public)
	}
	for _, address := range addresses {
		listener, err := openPort(address)
		if err != nil {
			f.add(Failed, "%v", err)
			continue
		}
		defer listener.Close() // later, so that two settings with the same port fail
	}
	if len(f.all) == 0 {
		f.add(Passed, "all ports are available")
	}
}

// checkClock asks the running node, which knows the cluster time.
func (d *diagnosis) checkClock(ctx context.Context, f *findings) {
	switch offset, err := d.clockOffset(ctx); {
	case err != nil:
		f.add(Skipped, "cannot compare the clock with the cluster time: %v", err)
	case math.Abs(offset) > 1:
		f.add(Failed, "the clock differs from the cluster time by %+.1fs; synchronize the clocks (NTP)", offset)
	default:
		f.add(Passed, "the clock differs from the cluster time by %+.3fs", offset)
	}
	if !clockIsSynchronized() {
		f.add(Warning, "the kernel reports that the clock is not synchronized; enable NTP, for example with 'timedatectl set-ntp true'")
	}
}

func (d *diagnosis) clockOffset(ctx context.Context) (seconds float64, err error) {
	if errors.Is(d.unreadable, fs.ErrPermission) {
		return 0, errNoAccess
	}
	if !d.running {
		return 0, errors.New("the server is not running")
	}
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+d.cfg.Listen.Telemetry+"/metrics", nil)
	if err != nil {
		return 0, err
	}
	r.Header.Set("User-Agent", diagnoseAgent)
	_, metrics, err := cloud.Send(cloud.Direct(), r)
	if err != nil {
		return 0, err
	}
	_, rest, found := strings.Cut(string(metrics), "\nconclave_clock_offset_seconds ")
	if !found || !strings.Contains(string(metrics), "\nconclave_ready 1") {
		return 0, errors.New("the node is sealed or has no leader")
	}
	value, _, _ := strings.Cut(rest, "\n")
	return strconv.ParseFloat(value, 64)
}

func (d *diagnosis) checkPeers(ctx context.Context, f *findings) {
	if d.identity == nil {
		f.add(Skipped, noCluster)
		return
	}
	others := slices.DeleteFunc(slices.Clone(d.identity.Members), func(m neighbour) bool { return member.NodeID(m.Server) == d.identity.ID })
	slices.SortFunc(others, func(a, b neighbour) int { return strings.Compare(a.Server, b.Server) })
	errs := make([]error, len(others))
	var running sync.WaitGroup
	for i, m := range others {
		running.Go(func() { errs[i] = d.reach(ctx, m) })
	}
	running.Wait()
	for i, m := range others {
		if errs[i] != nil {
			f.add(Failed, "%s: %v", member.NodeID(m.Server), errs[i])
		} else {
			f.add(Passed, "%s responds at %s", member.NodeID(m.Server), m.Peer)
		}
	}
	if len(others) == 0 {
		f.add(Skipped, "the node knows no other member")
	}
}

var errSeen = errors.New("the certificate was received")

// reach checks that the peer port of a member presents that member's certificate. It presents none
// itself, because the member would take the connection for one of the running node.
func (d *diagnosis) reach(ctx context.Context, m neighbour) error {
	ctx, cancel := context.WithTimeout(ctx, dialPatience)
	defer cancel()
	var chain []*x509.Certificate
	dialer := tls.Dialer{Config: &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{raftnet.GRPC}, InsecureSkipVerify: true, // the chain is verified below
		VerifyConnection: func(s tls.ConnectionState) error {
			chain = s.PeerCertificates
			return errSeen
		},
	}}
	if _, err := dialer.DialContext(ctx, "tcp", m.Peer); !errors.Is(err, errSeen) {
		return fmt.Errorf("cannot reach the peer port %s: %w", m.Peer, err)
	}
	who, _, err := ca.NewTrust(d.identity.succession.Trusted()...).Verify(chain, time.Now())
	if err != nil {
		return fmt.Errorf("the certificate at %s is not valid for this cluster: %w", m.Peer, err)
	}
	if who.Role != ca.Node || who.Name != member.NodeID(m.Server) {
		return fmt.Errorf("%s responds at its address %s", who.Name, m.Peer)
	}
	gossip, err := new(net.Dialer).DialContext(ctx, "tcp", m.Gossip)
	if err != nil {
		return fmt.Errorf("cannot reach the gossip port: %w", err)
	}
	return gossip.Close()
}
