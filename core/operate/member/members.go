// Package member looks after the nodes of the cluster: how they join and leave, where they are, and
// what format of records they know.
package member

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Store finds and changes members. Make it with New.
type Store struct {
	// JoinByRule handles the joins that present a service account token instead of a join token.
	JoinByRule func(context.Context, *engine.Call, *conclavev1.JoinRequest) (*conclavev1.JoinResponse, error)

	unheard   unheard
	host      domain.Host
	authority *authority.Store
	cfg       Config
}

// New returns a store.
func New(host domain.Host, a *authority.Store, cfg Config) *Store {
	return &Store{host: host, authority: a, cfg: cfg}
}

// Config is what membership depends on of this node.
type Config struct {
	ID          string
	Incarnation uint64
	Version     string
	// CertificateTTL is how long nodes' certificates are valid; 0 means 30 days.
	CertificateTTL time.Duration
	// Peers ask other members; nil means that there are none.
	Peers Peers
	// AdoptFormat makes sure that only versions that know a format of records start on the data of
	// this node from now on.
	AdoptFormat func(format uint32) error
	// FollowerVote returns the newest format that a follower cluster allows, and why that is not
	// NewestFormat.
	FollowerVote func() (format uint32, reason string)
	// BackupDirectory returns the directory of scheduled snapshots, if any.
	BackupDirectory func(*state.View) string
	// Console is the ui_url of this node.
	Console string
	// PeerAddress is where this process listens, or "" without a network.
	PeerAddress string
	// CheckMove returns nil if a member responds at a new address, and not also at its old one.
	CheckMove func(ctx context.Context, server, from, to string) error
}

// Peers carries what the store asks other members.
type Peers interface {
	// Format asks a member what format of records it knows.
	Format(ctx context.Context, server string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error)
	// Epoch asks a member for the epoch of its state. It answers removed members, too.
	Epoch(ctx context.Context, server string) (uint64, error)
}

const (
	GossipPath  = "core/gossip"
	joinsPrefix = "core/joins/"
	ListPath    = "sys/members"
)

// ServerID is the name of a member in Raft: a node that returns without its data is another server.
func ServerID(id string, incarnation uint64) string {
	return id + "." + strconv.FormatUint(incarnation, 10)
}

// ServerOf is the name of a member in Raft.
func ServerOf(m *peerv1.MemberRecord) string { return ServerID(m.Id, m.Incarnation) }

// NodeID is the name of the node that a server of Raft is.
func NodeID(server string) string {
	id, _, _ := strings.Cut(server, ".")
	return id
}

// Roster names the members that the state asks for.
func Roster(s *fsm.State) []cluster.Member {
	var out []cluster.Member
	preferred, set := s.Get(fsm.Open(state.OpenPreferred))
	for server, m := range All(s) {
		out = append(out, cluster.Member{
			ID: server, Replica: m.Replica, Datacenter: m.Datacenter, Zone: m.Zone,
			Preferred: set && m.Datacenter == string(preferred.Value),
		})
	}
	return out
}

// Find returns the record of a member.
func Find(tx *state.Tx, id string) (*peerv1.MemberRecord, error) {
	m := new(peerv1.MemberRecord)
	b, ok := tx.Open(state.OpenMembers + id)
	if !ok {
		return nil, fault.New(fault.NotFound, "there is no such node; see 'conclave operator members'")
	}
	return m, proto.Unmarshal(b, m)
}

func (s *Store) listMembers(_ context.Context, call *engine.Call, in *conclavev1.ListMembersRequest) (*conclavev1.ListMembersResponse, error) {
	members, next := engine.Page(s.List(state.Whole(call.Tx).View), in.After, in.Limit, (*conclavev1.Member).GetId)
	out := &conclavev1.ListMembersResponse{Members: members, NextAfter: next}
	s.addSites(state.Whole(call.Tx).View, out)
	return out, nil
}

// peer is a member with what Raft knows of it.
type peer struct {
	record *peerv1.MemberRecord
	server cluster.Server
}

// peers lists the members in the order of their names.
func (s *Store) peers(v *state.View) (all []peer) {
	servers := map[string]cluster.Server{}
	for _, s := range s.host.Node().Servers() {
		servers[s.ID] = s
	}
	for _, b := range v.ScanOpen(state.OpenMembers) {
		m := new(peerv1.MemberRecord)
		if proto.Unmarshal(b, m) == nil {
			all = append(all, peer{m, servers[ServerOf(m)]})
		}
	}
	return all
}

// List returns the members with what this node knows of them.
func (s *Store) List(v *state.View) []*conclavev1.Member {
	var out []*conclavev1.Member
	for _, p := range s.peers(v) {
		m, s := p.record, p.server
		out = append(out, &conclavev1.Member{
			Id: m.Id, Incarnation: m.Incarnation, PeerAddress: m.PeerAddress, ApiAddress: m.ApiAddress, GossipAddress: m.GossipAddress, HttpAddress: m.HttpAddress,
			Datacenter: m.Datacenter, Zone: m.Zone, Leader: s.Leader, Voter: s.Voter, Replica: m.Replica,
			Reachable: reachable(s), Sealed: !s.Ready && !s.Unavailable, NotReady: s.Unavailable, Transfer: TransferOf(s.CatchUp),
		})
	}
	return out
}

// TransferOf returns the progress of a member for the API, or nil if it is not catching up.
func TransferOf(c *cluster.CatchUp) *conclavev1.Transfer {
	if c == nil {
		return nil
	}
	return &conclavev1.Transfer{
		Sender: NodeID(c.Leader), Receiver: NodeID(c.Member), SnapshotBytes: uint64(c.Size), TransferredBytes: uint64(c.Done),
		MissingBytes: uint64(c.Missing), RemainingEntries: c.Entries,
	}
}

// JoinToken is all that a new node needs to find the cluster and to trust it.
type JoinToken struct {
	Cluster string `json:"c"`
	// CA is the SHA-256 of the authority's certificate.
	CA        []byte   `json:"f"`
	Addresses []string `json:"a"`
	Node      string   `json:"n"`
	Secret    string   `json:"s"`
	// Seals are the names of the approved seals, for "conclave operator setup --join".
	Seals []string `json:"u,omitempty"`
	// Backup is the directory that the node needs for scheduled snapshots once it leads.
	Backup string `json:"b,omitempty"`
	// Console is the ui_url of the node that has created the token.
	Console string `json:"w,omitempty"`
}

const joinTokenPrefix = "cjt_"

func (t JoinToken) String() string {
	b, _ := json.Marshal(t)
	return joinTokenPrefix + base64.RawURLEncoding.EncodeToString(b)
}

// ParseJoinToken reads what String has written.
func ParseJoinToken(s string) (t JoinToken, err error) {
	body, ok := strings.CutPrefix(strings.TrimSpace(s), joinTokenPrefix)
	b, err := base64.RawURLEncoding.DecodeString(body)
	if err == nil {
		err = json.Unmarshal(b, &t)
	}
	if !ok || err != nil || t.Node == "" || len(t.Addresses) == 0 || len(t.CA) != sha256.Size {
		return JoinToken{}, fault.New(fault.Invalid, "the join token is malformed or incomplete; create one with 'conclave operator join-token NODE' on a running cluster")
	}
	return t, nil
}

func joinPath(secret string) string {
	sum := sha256.Sum256([]byte(secret))
	return joinsPrefix + hex.EncodeToString(sum[:])
}

func (s *Store) createJoinToken(_ context.Context, call *engine.Call, in *conclavev1.CreateJoinTokenRequest) (*conclavev1.CreateJoinTokenResponse, error) {
	if err := CheckNodeID(in.NodeId); err != nil {
		return nil, err
	}
	life, err := engine.TTL(in.TtlSeconds, time.Hour, 24*time.Hour)
	if err != nil {
		return nil, err
	}
	tx := state.Whole(call.Tx)
	if _, taken := tx.Open(state.OpenMembers + in.NodeId); taken {
		return nil, errTaken(in.NodeId)
	}
	authority, _ := tx.Open(state.OpenCA)
	fingerprint := sha256.Sum256(authority)
	token := JoinToken{Cluster: state.Cluster(s.host.State()), CA: fingerprint[:], Node: in.NodeId, Secret: rand.Text()}
	for _, m := range s.List(tx.View) {
		token.Addresses = append(token.Addresses, m.ApiAddress)
	}
	token.Backup, token.Console = s.cfg.BackupDirectory(tx.View), s.cfg.Console
	listed, _ := tx.Open(state.OpenSeals)
	seals := new(peerv1.SealsRecord)
	if err := proto.Unmarshal(listed, seals); err != nil {
		return nil, err
	}
	for _, approved := range seals.Seals {
		token.Seals = append(token.Seals, approved.Name)
	}
	expires := call.Now.Add(life)
	if err := state.Write(tx, joinPath(token.Secret), &peerv1.JoinTokenRecord{NodeId: in.NodeId}, expires.Unix()); err != nil {
		return nil, err
	}
	return &conclavev1.CreateJoinTokenResponse{Token: token.String(), Expires: timestamppb.New(expires)}, nil
}

func errTaken(id string) error {
	return fault.New(fault.AlreadyExists, "the node %s is already a member; if it lost its data, run 'conclave operator remove %s' and join it again", id, advice.Quote(id))
}

// admit checks a new member, issues its certificate and stores its record.
func (s *Store) admit(tx *state.Tx, m *peerv1.MemberRecord, request []byte, now time.Time) (der []byte, err error) {
	if err := checkPlace(m); err != nil {
		return nil, err
	}
	a, err := s.authority.Load(tx)
	if err != nil {
		return nil, err
	}
	if der, err = authority.IssueNode(a, m, request, now, s.cfg.CertificateTTL); err != nil {
		return nil, err
	}
	leaf, err := x509.ParseCertificate(der)
	if err != nil {
		return nil, err
	}
	m.PublicKey, m.Authority = leaf.RawSubjectPublicKeyInfo, a.Serial()
	if err := put(tx, m); err != nil {
		return nil, err
	}
	RestartFormatVote(tx)
	return der, nil
}

func checkPlace(m *peerv1.MemberRecord) error {
	for _, address := range []string{m.PeerAddress, m.ApiAddress, m.GossipAddress} {
		if _, port, err := net.SplitHostPort(address); err != nil || port == "0" || engine.CheckLine("", address, 300) != nil {
			return fault.New(fault.Invalid, "a node needs a peer, an API and a gossip address with host and port")
		}
	}
	return errors.Join(
		engine.CheckLine("an HTTP address", m.HttpAddress, 300), engine.CheckLine("the name of a datacenter", m.Datacenter, 64), engine.CheckLine("the name of a zone", m.Zone, 64),
	)
}

// UpdatePlace gives a member's record the other addresses, the datacenter and the zone of a place
// with the same peer address, and reports whether that changes it. Only an approved move changes
// the peer address.
func UpdatePlace(m, place *peerv1.MemberRecord) (changed bool) {
	if m.PeerAddress != place.PeerAddress {
		return false
	}
	before := proto.CloneOf(m)
	m.ApiAddress, m.GossipAddress, m.HttpAddress = place.ApiAddress, place.GossipAddress, place.HttpAddress
	m.Datacenter, m.Zone = place.Datacenter, place.Zone
	return !proto.Equal(before, m)
}

func (s *Store) removeMember(ctx context.Context, call *engine.Call, _ *conclavev1.RemoveMemberRequest) (*conclavev1.RemoveMemberResponse, error) {
	_, err := engine.Ask(ctx, call, "voters", func(ctx context.Context) (bool, error) { return true, s.awaitOtherVoters(ctx, call.Path) })
	if err != nil {
		return nil, err
	}
	return &conclavev1.RemoveMemberResponse{}, s.Remove(state.Whole(call.Tx), call.Path)
}

// Remove takes a node out of the cluster for good.
func (s *Store) Remove(tx *state.Tx, id string) error {
	m, err := Find(tx, id)
	if err != nil {
		return err
	}
	if err := s.dismiss(tx, m); err != nil {
		return err
	}
	tx.PutOpen(state.OpenMembers+id, nil)
	return nil
}

// dismiss makes all nodes reject a member. The caller deletes or replaces its record.
func (s *Store) dismiss(tx *state.Tx, m *peerv1.MemberRecord) error {
	if err := survives(tx, s.host.Node().Servers(), m); err != nil {
		return err
	}
	b, err := proto.Marshal(&peerv1.RemovedRecord{Incarnation: m.Incarnation, Time: s.host.Node().Now().Unix()})
	if err != nil {
		return err
	}
	tx.PutOpen(state.OpenRemoved+m.Id, b)
	ChangeGossipKey(tx)
	return nil
}

// NodeIDs returns the sorted IDs of the members.
func NodeIDs(s *fsm.State) (ids []string) {
	for _, m := range All(s) {
		ids = append(ids, m.Id)
	}
	slices.Sort(ids)
	return ids
}

// survives refuses to remove a member, or its vote, if the other voters could not go on without it.
// Those that are leaving vote until it is their turn to go, but somebody has to stay.
func survives(tx *state.Tx, servers []cluster.Server, without *peerv1.MemberRecord) error {
	voters, answer, stay := 0, 0, 0
	for _, s := range servers {
		if !s.Voter || s.ID == ServerOf(without) {
			continue
		}
		voters++
		if !reachable(s) {
			continue
		}
		answer++
		b, _ := tx.Open(state.OpenMembers + NodeID(s.ID)) // so that of two removals at the same time the second counts the first
		m := new(peerv1.MemberRecord)
		if proto.Unmarshal(b, m) == nil && ServerOf(m) == s.ID && !m.Replica {
			stay++
		}
	}
	switch {
	case answer <= voters/2 && voters > 0:
		return fault.New(fault.Precondition,
			"without %s the cluster would have no quorum; restart or remove the unreachable voters first", without.Id)
	case stay == 0:
		return fault.New(fault.Precondition, "%s is the last voter, and a cluster needs at least one", without.Id)
	}
	return nil
}

// silent is how long a node may say nothing before it counts as lost.
const silent = 5 * time.Second

func reachable(s cluster.Server) bool { return s.Leader || s.Seen >= 0 && s.Seen < silent }

// IsMember reports whether a state knows a node by this key. Then its certificate need prove
// nothing.
func IsMember(s *fsm.State, node ca.Subject, publicKey []byte) bool {
	r, ok := s.Get(fsm.Open(state.OpenMembers + node.Name))
	m := new(peerv1.MemberRecord)
	return ok && proto.Unmarshal(r.Value, m) == nil && m.Incarnation == node.Incarnation && len(publicKey) > 0 && bytes.Equal(m.PublicKey, publicKey)
}

// CheckMember refuses a node that was removed or replaced. A node that this state does not know yet
// passes: its certificate says that the cluster took it in, and this state may be behind.
func CheckMember(s *fsm.State, node ca.Subject, publicKey []byte) error {
	if r, ok := s.Get(fsm.Open(state.OpenRemoved + node.Name)); ok {
		removed := new(peerv1.RemovedRecord)
		if err := proto.Unmarshal(r.Value, removed); err != nil || node.Incarnation <= removed.Incarnation {
			return fault.Wrap(err, fault.Denied, "the node %s was removed from the cluster", node.Name)
		}
	}
	r, ok := s.Get(fsm.Open(state.OpenMembers + node.Name))
	if !ok {
		return nil
	}
	m := new(peerv1.MemberRecord)
	if err := proto.Unmarshal(r.Value, m); err != nil {
		return err
	}
	if node.Incarnation < m.Incarnation || node.Incarnation == m.Incarnation && !bytes.Equal(publicKey, m.PublicKey) {
		return fault.New(fault.Denied, "the node %s has been replaced by another node with the same ID", node.Name)
	}
	return nil
}

// All returns the members by server id, as far as the state knows them.
func All(s *fsm.State) map[string]*peerv1.MemberRecord {
	out := map[string]*peerv1.MemberRecord{}
	for _, r := range s.Scan(fsm.Open(state.OpenMembers)) {
		m := new(peerv1.MemberRecord)
		if proto.Unmarshal(r.Value, m) == nil {
			out[ServerOf(m)] = m
		}
	}
	return out
}

// Renew issues a new certificate to a member, and updates its place.
func (s *Store) Renew(ctx context.Context, id string, incarnation uint64, in *peerv1.RenewRequest) (out *peerv1.RenewResponse, err error) {
	_, now, err := s.host.Node().View(ctx)
	if err != nil {
		return nil, err
	}
	_, err = domain.Try(ctx, s.host, func(tx *state.Tx) (err error) {
		out, err = s.renew(tx, now, id, incarnation, in)
		return err
	})
	if err == domain.ErrConflict {
		err = fault.New(fault.Unavailable, "the cluster membership changed during the request; try again")
	}
	return out, err
}

func (s *Store) renew(tx *state.Tx, now time.Time, id string, incarnation uint64, in *peerv1.RenewRequest) (*peerv1.RenewResponse, error) {
	m, err := Find(tx, id)
	if err != nil {
		return nil, err
	}
	if m.Incarnation != incarnation {
		return nil, fault.New(fault.Denied, "this node has been replaced")
	}
	a, err := s.authority.Load(tx)
	if err != nil {
		return nil, err
	}
	changed := false
	if in.Place != nil {
		if err := checkPlace(in.Place); err != nil {
			return nil, err
		}
		changed = UpdatePlace(m, in.Place)
	}
	// Clients must be able to connect, whether cluster time or the node clocks are right.
	ahead := max(s.host.Node().Ahead().Truncate(time.Minute), 0)
	der, err := authority.IssueNode(a, m, in.CertificateRequest, now.Add(-ahead), cmp.Or(s.cfg.CertificateTTL, authority.NodeCertificateTTL)+ahead)
	if err != nil {
		return nil, err
	}
	out := &peerv1.RenewResponse{Certificate: der, Moved: in.Place.GetPeerAddress() == m.PeerAddress}
	leaf, err := x509.ParseCertificate(der)
	if err == nil && !bytes.Equal(leaf.RawSubjectPublicKeyInfo, m.PublicKey) {
		return nil, fault.New(fault.Denied, "a node can renew a certificate only for its own key")
	}
	if err != nil || m.Authority == a.Serial() && !changed {
		return out, err
	}
	m.Authority = a.Serial()
	return out, put(tx, m)
}

// HTTPAddress is where clients of Vault's API reach a member, "" without one.
func HTTPAddress(m *peerv1.MemberRecord) string {
	if m.GetHttpAddress() == "" {
		return ""
	}
	return "https://" + m.HttpAddress
}

// ClusterAddress is where its peers reach a member, "" without one.
func ClusterAddress(m *peerv1.MemberRecord) string {
	if m == nil {
		return ""
	}
	return "https://" + m.PeerAddress
}

// CheckNodeID refuses what is no name for a node.
func CheckNodeID(id string) error { return engine.CheckName("a node ID", id) }
