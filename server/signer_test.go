package server

import (
	"crypto/sha256"
	"crypto/x509"
	"testing"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/transport/mtls"
)

// signerOf returns a node of an authority that knows a succession.
func signerOf(t *testing.T, a *ca.Authority, former ...ca.Former) *signer {
	t.Helper()
	i := new(identity)
	request, err := i.newKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	m := &peerv1.MemberRecord{Id: "n1", Incarnation: 1, PeerAddress: "127.0.0.1:1", ApiAddress: "127.0.0.1:2"}
	der, err := authority.IssueNode(a, m, request, time.Now(), time.Hour)
	if err == nil {
		err = i.certify(der, a.Certificate(), nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	i.succeed(&ca.Succession{Current: i.succession.Current, Former: former})
	certificate, err := i.tls()
	if err != nil {
		t.Fatal(err)
	}
	return &signer{mtls.New(i.succession.Current, certificate), i}
}

// A snapshot outlives the authority of its maker, and may reach a node that has not heard of the
// next one.
func TestSnapshotsOutliveAuthorities(t *testing.T) {
	t.Parallel()
	first, err := ca.New("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	next, proof, err := first.Next(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	stranger, err := ca.New("test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	ended := ca.Former{Certificate: first.Certificate(), Successor: proof, Ended: true}
	before, after := signerOf(t, first), signerOf(t, next, ended)
	last, proofOfLast, err := next.Next(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	// It has heard of the last authority, and not renewed its certificate yet.
	between := signerOf(t, next, ended, ca.Former{Certificate: next.Certificate(), Successor: proofOfLast})
	between.identity.succession.Current, err = x509.ParseCertificate(last.Certificate())
	if err != nil {
		t.Fatal(err)
	}
	digest := sha256.Sum256([]byte("snapshot"))
	for _, tt := range []struct {
		what     string
		by, with *signer
		ok       bool
	}{
		{"an old snapshot at a node of today", before, after, true},
		{"a new snapshot at a node that was away", after, before, true},
		{"a new snapshot at a node of today", after, after, true},
		{"a snapshot from between two changes at a node that was away", between, before, true},
		{"a snapshot of another cluster", signerOf(t, stranger), after, false},
	} {
		signature, err := tt.by.Sign(digest[:])
		if err != nil {
			t.Fatal(err)
		}
		if err := tt.with.Verify(digest[:], signature); (err == nil) != tt.ok {
			t.Errorf("%s: %v", tt.what, err)
		}
	}
}
