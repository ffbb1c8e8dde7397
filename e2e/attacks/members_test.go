//go:build linux

package attacks

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/transport/mtls"
	"github.com/conclave-secrets/conclave/transport/peer"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// protocols are what members speak on the peer port.
var protocols = []string{raftnet.GRPC, "raft", "raft-snapshot", "conclave-pulse/1"}

// impostor is somebody with an identity that is stolen or made up, who speaks the protocols of
// members.
type impostor struct {
	identity
	authority *x509.Certificate
	net       *raftnet.Net
	calls     *peer.Client
}

// member is whoever has stolen the disk of a node, counted from 0.
func (g *target) member(t testing.TB, i int) *impostor {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(g.data(i), "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	var disk struct{ CA, Certificate, Key string }
	if err := json.Unmarshal(b, &disk); err != nil {
		t.Fatal(err)
	}
	authority, err := ca.ParseCertificates([]byte(disk.CA))
	if err != nil {
		t.Fatal(err)
	}
	return g.impostor(t, authority[0], keyPair(t, []byte(disk.Certificate), []byte(disk.Key)))
}

// traitor is a member that has joined like any other, and runs nothing but attacks.
func (w *world) traitor(node string) *impostor {
	w.t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		w.t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		w.t.Fatal(err)
	}
	in := &conclavev1.JoinRequest{
		Secret: w.joinToken(node).Secret, NodeId: node,
		PeerAddress: listener.Addr().String(), ApiAddress: "127.0.0.1:2", GossipAddress: "127.0.0.1:3",
		Format: member.NewestFormat,
	}
	if in.CertificateRequest, err = ca.Request(key); err != nil {
		w.t.Fatal(err)
	}
	r := w.must("Sys.Join", in).(*conclavev1.JoinResponse)
	authority, err := x509.ParseCertificate(r.Ca)
	if err != nil {
		w.t.Fatal(err)
	}
	text, err := ca.EncodeKey(key)
	if err != nil {
		w.t.Fatal(err)
	}
	p := w.impostor(w.t, authority, keyPair(w.t, ca.EncodeCertificates(r.Certificate), text.Expose()))
	p.net.Listener, p.net.Counts = listener, func() uint64 { return 0 }
	ctx, stop := context.WithCancel(context.Background())
	w.t.Cleanup(stop)
	go func() { _ = p.net.Run(ctx) }() // the nodes admit it only if it responds at its address
	return p
}

func (g *target) impostor(t testing.TB, authority *x509.Certificate, certificate *tls.Certificate) *impostor {
	p := &impostor{identity: identity{certificate: certificate}, authority: authority}
	p.net = raftnet.New(raftnet.Options{
		Identity: mtls.New(authority, *certificate), Logger: slog.New(slog.DiscardHandler),
		Addresses: func(server string) []string { return []string{g.peer(int(server[1] - '1'))} },
		Allowed:   func(ca.Subject, *x509.Certificate) error { return nil },
	})
	p.calls = &peer.Client{Net: p.net}
	t.Cleanup(p.calls.Close)
	return p
}

// servers are the names of the nodes in Raft, such as "n2.17".
func (w *world) servers() map[string]string {
	names := map[string]string{}
	for _, m := range w.must("Sys.ListMembers", &conclavev1.ListMembersRequest{}).(*conclavev1.ListMembersResponse).Members {
		names[m.Id] = member.ServerID(m.Id, m.Incarnation)
	}
	return names
}

// refused makes sure that a node ends a connection without a word, after whatever greeting.
func refused(c net.Conn, err error) error {
	if err != nil {
		return nil
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(30 * time.Second))
	_, err = io.ReadFull(c, make([]byte, 1))
	if err == nil {
		return errors.New("the node has answered")
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("the connection stays open")
	}
	return nil
}

// logged waits until a node has told its operator something.
func (g *target) logged(t testing.TB, text string) {
	t.Helper()
	testwait.Eventually(t, func() error {
		if !strings.Contains(g.logs.String(), text) {
			return errors.New("no log says " + text)
		}
		return nil
	})
}

func TestOnlyMembersOnThePeerPort(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	node := w.member(t, 0)
	client, _ := w.issue(&conclavev1.IssueCertificateRequest{Name: "client", Role: conclavev1.Role_ROLE_CLIENT})
	for _, tt := range []struct {
		name   string
		who    *tls.Certificate
		reason string
	}{
		{"a client", client.certificate, "not client certificates"},
		{"an operator", w.asOperator(t).certificate, "not operator certificates"},
		{"a node of another cluster", elsewhere(t, "othercluster"), "was not issued by this cluster"},
		{"a node of another cluster with our name", elsewhere(t, w.Config.Cluster), "was not issued by this cluster"},
		{"nobody", new(tls.Certificate), "client didn't provide a certificate"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			who := *tt.who
			if who.Leaf == nil {
				who.Leaf = node.certificate.Leaf // the impostor's own programs want one
			}
			p := w.impostor(t, node.authority, &who)
			for _, protocol := range protocols {
				if err := refused(p.net.Dial(soon(t), "n1.1", protocol)); err != nil {
					t.Errorf("%s: %v", protocol, err)
				}
			}
			w.logged(t, tt.reason)
		})
	}
}

// elsewhere returns the certificate of a node whose authority is not ours.
func elsewhere(t testing.TB, cluster string) *tls.Certificate {
	t.Helper()
	authority, err := ca.New(cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		t.Fatal(err)
	}
	der, _, err := authority.Issue(request, ca.Terms{
		Subject: ca.Subject{Cluster: cluster, Role: ca.Node, Name: "n1", Incarnation: 1}, Now: time.Now(), TTL: time.Hour,
	})
	if err != nil {
		t.Fatal(err)
	}
	text, err := ca.EncodeKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return keyPair(t, ca.EncodeCertificates(der, authority.Certificate()), text.Expose())
}
