package server

import (
	"cmp"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/span"
)

// expirations returns those of the certificates that the node presents.
func (n *node) expirations() []*conclavev1.Expiration {
	all := []*conclavev1.Expiration{{Kind: "node-certificate", Expires: timestamppb.New(n.tls.Certificate().Leaf.NotAfter)}}
	if expires := n.ownCert.Expires(); !expires.IsZero() {
		all = append(all, &conclavev1.Expiration{Kind: "http-certificate", Name: n.ownCert.CertFile, Expires: timestamppb.New(expires), Action: "replace the file"})
	}
	return all
}

// announceRenewal raises an alarm if renewals still fail in the last quarter of the lifetime.
func (n *node) announceRenewal(err error) {
	text, expires := "", n.tls.Certificate().Leaf.NotAfter
	if err != nil && expires.Sub(n.cluster.Now()) < cmp.Or(n.cfg.certificateTTL, authority.NodeCertificateTTL)/4 {
		text = "the certificate of the node " + n.identity.ID + " expires at " + span.Date(expires) + ", and cannot be renewed: " + fault.From(err).Msg
	}
	n.cluster.Alarm("node-certificate"+alarmid.Expiration, text)
}
