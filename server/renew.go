package server

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// renew replaces the node's certificate when two thirds of its life are over, and at once when it
// is not valid yet or lacks a name that was configured since, the cluster has a new authority, or
// the node's move was approved.
func (n *node) renew(ctx context.Context) error {
	// If this node's clock is behind, no renewal makes the certificate valid by it.
	var renewedInVain time.Time
	renewals{
		due: func() time.Time {
			leaf := n.tls.Certificate().Leaf
			if !n.current.Load() || n.isOutdated(leaf) {
				return time.Time{}
			}
			now := n.cluster.Now()
			if leaf.NotBefore.After(now) || leaf.NotBefore.After(time.Now()) && time.Since(renewedInVain) > time.Minute {
				return time.Time{}
			}
			life := min(leaf.NotAfter.Sub(leaf.NotBefore), 2*cmp.Or(n.cfg.certificateTTL, authority.NodeCertificateTTL)) // it can be backdated far
			return time.Now().Add(leaf.NotAfter.Sub(now) - life/3)
		},
		sooner:   n.succeeded,
		possible: n.ready,
		renew: func() error {
			err := n.renewNow(ctx)
			n.announceRenewal(err)
			if err == nil && n.tls.Certificate().Leaf.NotBefore.After(time.Now()) {
				renewedInVain = time.Now()
			}
			if err != nil && ctx.Err() == nil {
				n.logger.Warn("the node certificate has not been renewed yet", "expires", n.tls.Certificate().Leaf.NotAfter, "reason", fault.Detail(err))
			}
			return err
		},
	}.run(ctx)
	return nil
}

// isOutdated reports whether a certificate no longer fits this node or its cluster. A restored node
// can have the certificate of an earlier address, although its record is current.
func (n *node) isOutdated(leaf *x509.Certificate) bool {
	if n.hasNewPlace() || leaf.CheckSignatureFrom(n.identity.authorities().Current) != nil {
		return true
	}
	if n.core.Members().HasMoved(n.state.State()) { // a new certificate would name the recorded address
		return false
	}
	return !ca.Covers(leaf, append([]string{n.cfg.Advertise}, n.cfg.Names...))
}

// renewals says when to renew something, and does so in time.
type renewals struct {
	due func() time.Time
	// sooner tells that the time may have come before.
	sooner <-chan struct{}
	// possible is false while the cluster is sealed: the key of its authority is sealed, too, and
	// that may last for days.
	possible func() bool
	renew    func() error
}

func (r renewals) run(ctx context.Context) {
	pauses := backoff.Pauses{First: time.Second, Max: 10 * time.Minute}
	for failures := 0; ; {
		select {
		case <-ctx.Done():
			return
		case <-r.sooner:
		case <-time.After(max(pauses.After(failures+1), min(time.Until(r.due()), 5*time.Second))): // clocks can jump
		}
		if time.Now().Before(r.due()) || !r.possible() || r.renew() == nil {
			failures = 0
		} else {
			failures++
		}
	}
}

func (n *node) renewNow(ctx context.Context) error {
	key, err := ca.ParseKey([]byte(n.identity.Key))
	if err != nil {
		return err
	}
	request, err := ca.Request(key, n.cfg.Names...)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	in := &peerv1.RenewRequest{CertificateRequest: request, Place: n.cfg.place()}
	var out *peerv1.RenewResponse
	if leader := n.cluster.Leader(); leader == member.ServerID(n.identity.ID, n.identity.Incarnation) {
		out, err = n.core.Renew(ctx, n.identity.ID, n.identity.Incarnation, in)
	} else {
		out, err = n.peers.Renew(ctx, leader, in)
	}
	if err != nil {
		return err
	}
	leaf, err := x509.ParseCertificate(out.Certificate)
	if err != nil {
		return err
	}
	return n.certify(func() error {
		if leaf.CheckSignatureFrom(n.identity.succession.Current) != nil {
			return fault.New(fault.Unavailable, "the cluster has a new CA that this node has not received yet")
		}
		n.identity.Certificate = string(ca.EncodeCertificates(out.Certificate))
		return nil
	})
}

// certify changes the node's certificate, or what it shows with it.
func (n *node) certify(how func() error) error {
	n.certifying.Lock()
	defer n.certifying.Unlock()
	var certificate tls.Certificate
	err := n.identity.change(n.cfg.DataDir, func() (err error) {
		if err = how(); err == nil {
			certificate, err = n.identity.tls()
		}
		return err
	})
	if err == nil {
		n.tls.Renew(certificate)
	}
	return err
}
