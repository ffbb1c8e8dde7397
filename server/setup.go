package server

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/upgrade"
	"github.com/conclave-secrets/conclave/lifecycle/profile"
	"github.com/conclave-secrets/conclave/server/machine"
	"github.com/conclave-secrets/conclave/transport/status"
)

// SetupSocket is the name of the socket in the data directory on which a node without a cluster
// answers. Whoever may open it may make the node what they like; nobody else can.
const SetupSocket = "setup.sock"

// setup waits for an operator to say which cluster the node belongs to.
type setup struct {
	machine machine.Machine
	cfg     *Config
	born    chan *birth
	logger  *slog.Logger
	// deciding is held by the call that decides about the node, and given back only if it fails.
	deciding sync.Mutex
	decided  atomic.Pointer[birth]
}

// birth is a decision about the node, and where its outcome is awaited.
type birth struct {
	identity *identity
	// init is set when the node begins a new cluster.
	init      *conclavev1.InitRequest
	authority *ca.Authority
	member    *peerv1.MemberRecord
	seals     []*peerv1.ApprovedSeal
	response  *conclavev1.InitResponse
	// restored is set when the node continues the cluster of a snapshot.
	restored *restored
	// outcome gets nil when the cluster is made or the node that has joined answers requests, else
	// why not. A node that starts again has none.
	outcome chan error
	// held is closed when the shares of the new cluster are in safe hands.
	held    chan struct{}
	confirm sync.Once
}

// serve serves the socket until stop is called.
func (s *setup) serve() (stop func(), err error) {
	return serveSocket(s.machine, filepath.Join(s.cfg.DataDir, SetupSocket), s.logger, func(g *grpc.Server) {
		status.Register(g, conclavev1.Setup_ServiceDesc, s)
		status.Register(g, conclavev1.SetupRestore_ServiceDesc, s)
	})
}

// Init implements conclavev1.SetupServer.
func (s *setup) Init(ctx context.Context, in *conclavev1.InitRequest) (*conclavev1.InitResponse, error) {
	if err := core.CheckInit(in); err != nil {
		return nil, err
	}
	if in.Profile != "" {
		if err := profile.Check(in.Profile); err != nil {
			return nil, err
		}
	}
	if err := s.cfg.Kubernetes.checkInit(ctx); err != nil {
		return nil, err
	}
	b, err := s.decide(func() (*birth, error) { return s.found(ctx, in) })
	if err != nil {
		return nil, err
	}
	select {
	case err := <-b.outcome:
		out := b.response
		b.response = nil // nobody else has the shares and the root token
		return out, err
	case <-ctx.Done():
		return nil, fault.New(fault.Unknown, "the response with the key shares was lost, so the node discards the cluster: restart the node and initialize it again")
	}
}

// ConfirmInit implements conclavev1.SetupServer. It writes the identity that makes a new cluster
// last: without its shares nobody could ever open it, and without an identity the node begins anew.
func (s *setup) ConfirmInit(_ context.Context, in *conclavev1.ConfirmInitRequest) (*conclavev1.ConfirmInitResponse, error) {
	b := s.decided.Load()
	if b == nil || b.init == nil || b.identity.Cluster != in.ClusterId {
		return nil, fault.New(fault.Precondition, "this node did not initialize the cluster being confirmed")
	}
	if err := b.identity.start(s.cfg.DataDir); err != nil {
		return nil, err
	}
	b.confirm.Do(func() { close(b.held) })
	return &conclavev1.ConfirmInitResponse{}, nil
}

// decide lets one call at a time, and only one in the end, say what becomes of the node.
func (s *setup) decide(how func() (*birth, error)) (*birth, error) {
	if !s.deciding.TryLock() {
		return nil, fault.New(fault.Precondition, "this node is already being set up")
	}
	b, err := how()
	if err != nil {
		s.deciding.Unlock()
		return nil, err
	}
	b.outcome, b.held = make(chan error, 1), make(chan struct{})
	s.decided.Store(b)
	s.born <- b
	return b, nil
}

var errFirstIsReplica = fault.New(fault.Precondition, "the first node of a cluster must be a voter; remove replica from its configuration, or initialize another node")

// found makes the identities of a new cluster and of its first node.
func (s *setup) found(ctx context.Context, in *conclavev1.InitRequest) (*birth, error) {
	if s.cfg.Replica {
		return nil, errFirstIsReplica
	}
	now := time.Now()
	name := make([]byte, 10)
	_, _ = rand.Read(name)
	a, err := ca.New(fmt.Sprintf("%x", name), now)
	if err != nil {
		return nil, err
	}
	b := &birth{
		init: in, authority: a, member: s.cfg.place(),
		identity: &identity{
			Format: member.OwnFormat(), Cluster: a.Cluster(), ID: s.cfg.NodeID, Incarnation: 1, GossipKey: member.NewGossipKey(),
		},
	}
	if b.seals, err = s.cfg.sealsConfig().TestForInit(ctx, a.Cluster(), s.cfg.NodeID, in.Seals); err != nil {
		return nil, err
	}
	b.member.Id, b.member.Incarnation = b.identity.ID, b.identity.Incarnation
	request, err := b.identity.newKey(s.cfg.Names)
	if err != nil {
		return nil, err
	}
	der, err := authority.IssueNode(a, b.member, request, now, s.cfg.certificateTTL)
	if err != nil {
		return nil, err
	}
	return b, b.identity.certify(der, a.Certificate(), nil)
}

// newKey makes the node's key and returns a certificate request for it and the names of the node.
func (i *identity) newKey(names []string) ([]byte, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	encoded, err := ca.EncodeKey(key)
	if err != nil {
		return nil, err
	}
	i.Key = string(encoded.Expose())
	return ca.Request(key, names...)
}

func (i *identity) certify(der, current []byte, former []*conclavev1.FormerAuthority) error {
	all, err := authority.Succession(current, former)
	if err != nil {
		return err
	}
	i.Certificate = string(ca.EncodeCertificates(der))
	i.succeed(all)
	return nil
}

const joinPatience = 20 * time.Second

// UseJoinToken implements conclavev1.SetupServer.
func (s *setup) UseJoinToken(ctx context.Context, in *conclavev1.UseJoinTokenRequest) (*conclavev1.UseJoinTokenResponse, error) {
	b, err := s.decide(func() (*birth, error) { return s.join(ctx, in.Token) })
	if err != nil {
		return nil, err
	}
	select {
	case err = <-b.outcome:
	case <-ctx.Done():
	case <-time.After(joinPatience): // it is a member all the same, and serves when its peers have unsealed it
	}
	return &conclavev1.UseJoinTokenResponse{ClusterId: b.identity.Cluster, NodeId: b.identity.ID}, err
}

func (s *setup) join(ctx context.Context, text string) (*birth, error) {
	token, err := member.ParseJoinToken(text)
	if err != nil {
		return nil, err
	}
	if token.Node != s.cfg.NodeID {
		return nil, fault.New(fault.Invalid, "the join token is for node %s, but this node is %s", token.Node, s.cfg.NodeID)
	}
	return s.joinWith(ctx, token)
}

func (s *setup) joinWith(ctx context.Context, token member.JoinToken) (*birth, error) {
	i := &identity{Cluster: token.Cluster, ID: s.cfg.NodeID}
	request, err := s.joiningKey(i)
	if err != nil {
		return nil, err
	}
	p := s.cfg.place()
	out, err := s.ask(ctx, token, &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: s.cfg.NodeID, CertificateRequest: request, Format: member.OwnFormat(),
		PeerAddress: p.PeerAddress, ApiAddress: p.ApiAddress, GossipAddress: p.GossipAddress, HttpAddress: p.HttpAddress,
		Datacenter: p.Datacenter, Zone: p.Zone, Replica: s.cfg.Replica,
	})
	if err != nil {
		return nil, err
	}
	if out.Format < member.OldestFormat() { // the status has the format only for operators
		return nil, fault.New(fault.Precondition, "this node cannot join: %s. Run 'conclave operator remove %s', because the cluster already lists it",
			upgrade.UnsupportedFormat(out.Format), advice.Quote(i.ID))
	}
	i.Format, i.Incarnation, i.GossipKey = out.Format, out.Incarnation, out.GossipKey
	for _, m := range out.Members {
		i.Members = append(i.Members, neighbour{Server: member.ServerID(m.Id, m.Incarnation), Peer: m.PeerAddress, Gossip: m.GossipAddress})
	}
	if err := i.certify(out.Certificate, out.Ca, out.Former); err != nil {
		return nil, err
	}
	if err := i.save(s.cfg.DataDir); err != nil {
		return nil, err
	}
	return &birth{identity: i}, os.Remove(s.joiningFile())
}

func (s *setup) joiningFile() string { return filepath.Join(s.cfg.DataDir, "joining.key") }

// joiningKey is newKey for a node that joins. The key is kept until the answer is there: if it is
// lost, the same token works again, but only with the same key.
func (s *setup) joiningKey(i *identity) ([]byte, error) {
	text, err := os.ReadFile(s.joiningFile())
	if err == nil {
		key, err := ca.ParseKey(text)
		if err != nil {
			return nil, fault.Wrap(err, fault.Precondition, "%s is damaged: move it elsewhere and use a new join token", s.joiningFile())
		}
		i.Key = string(text)
		return ca.Request(key, s.cfg.Names...)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	request, err := i.newKey(s.cfg.Names)
	if err != nil {
		return nil, err
	}
	return request, private.Replace(s.joiningFile(), []byte(i.Key))
}

// ask asks the members that the token names, one after the other, until one has answered.
func (s *setup) ask(ctx context.Context, token member.JoinToken, in *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error) {
	var err error
	for _, address := range token.Addresses {
		var conn *grpc.ClientConn
		conn, err = grpc.NewClient("passthrough:///"+address, append(s.machine.JoinOptions(), grpc.WithTransportCredentials(credentials.NewTLS(trust(token))))...)
		if err != nil {
			return nil, err
		}
		try, cancel := context.WithTimeout(ctx, 15*time.Second)
		var out *conclavev1.JoinResponse
		out, err = joinThrough(try, conclavev1.NewSysClient(conn), address, in)
		cancel()
		_ = conn.Close()
		if err == nil {
			return out, nil
		}
		if !fault.Is(err, fault.Unavailable) && !fault.Is(err, fault.Unknown) && !fault.Is(err, fault.Sealed) {
			return nil, err
		}
	}
	return nil, fault.Wrap(err, fault.Unavailable, "no cluster member accepted this node: %s", err)
}

// joinThrough leaves the token unused if the member is too old. Another member may be newer.
func joinThrough(ctx context.Context, sys conclavev1.SysClient, address string, in *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error) {
	if s, err := sys.Status(ctx, new(conclavev1.StatusRequest)); err == nil && upgrade.IsUnsupported(s.Version) {
		return nil, fault.New(fault.Unavailable, "%s", upgrade.Unsupported(address))
	}
	out, err := sys.Join(ctx, in)
	if err != nil {
		return nil, status.Fault(err)
	}
	return out, nil
}

// trust accepts only a node whose authority has the fingerprint in the token.
func trust(token member.JoinToken) *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, InsecureSkipVerify: true,
		VerifyConnection: func(s tls.ConnectionState) error {
			named := slices.IndexFunc(s.PeerCertificates, func(c *x509.Certificate) bool {
				sum := sha256.Sum256(c.Raw)
				return bytes.Equal(sum[:], token.CA)
			})
			if named < 0 {
				return errors.New("the server at this address belongs to another cluster, or its CA has changed: create a new join token")
			}
			node, _, err := ca.NewTrust(s.PeerCertificates[named]).Verify(s.PeerCertificates, time.Now())
			if err == nil && (node.Role != ca.Node || node.Cluster != token.Cluster) {
				err = errors.New("the server at this address is not a node of the cluster")
			}
			return err
		},
	}
}
