package raftnet

import (
	"bufio"
	"context"
	"io"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protodelim"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// whereabouts is the protocol by which processes with the same identity are told apart. A client
// that only wants to know who listens at an address closes the stream after the introduction, which
// every version makes. Otherwise:
//
//  1. The client sends its own peer address in a line. The response is a line with the address of
//     the process that takes precedence over the client, or an empty line. 0.7.0 stops here.
//  2. The client sends a length-delimited AddressProof, which may be empty. The response is a line
//     with the address at which the server now expects the client.
const (
	whereabouts = "whereabouts"
	// maxAnnouncement bounds all that one side sends.
	maxAnnouncement = 1024
)

// identify implements copies.Identify.
func (n *Net) identify(ctx context.Context, server, address string) (copies.Process, error) {
	s, err := n.connect(ctx, server, prefix+whereabouts, address)
	if err != nil {
		return copies.Process{}, err
	}
	_ = s.Close()
	return s.connection.Process, nil
}

// CheckMove returns nil if a member responds at a new address, and no other process of it responds
// at the old one.
func (n *Net) CheckMove(ctx context.Context, server, from, to string) error {
	ctx, cancel := context.WithTimeout(ctx, handshakeTime/2)
	defer cancel()
	id := member.NodeID(server)
	moved, err := n.identify(ctx, server, to)
	if err != nil {
		return fault.Wrap(err, fault.Precondition, "%s does not respond at the new address; start it there, and take its peer address from 'conclave operator status'", id)
	}
	if former, err := n.identify(ctx, server, from); err == nil && former != moved {
		return fault.New(fault.Precondition, "%s is still running at %s, so the process at the new address is a copy; stop one of the two", id, from)
	}
	return nil
}

// Reception is a member's response to an announcement.
type Reception struct {
	// Rival is the address of another process that the member takes for this node, or "".
	Rival string
	// Recorded is where the member expects this node, or "".
	Recorded string
}

// Announce tells the member at an address where this process listens. The proof may be nil.
func (n *Net) Announce(ctx context.Context, server, at, own string, proof *peerv1.AddressProof) (r Reception, err error) {
	s, err := n.connect(ctx, server, prefix+whereabouts, at)
	if err != nil {
		return r, err
	}
	defer func() { _ = s.Close() }()
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if _, err := io.WriteString(s, own+"\n"); err != nil {
		return r, err
	}
	in := bufio.NewReader(io.LimitReader(s, maxAnnouncement))
	if r.Rival, err = readAddress(in); err != nil {
		return r, err
	}
	if _, err := protodelim.MarshalTo(s, proof); err == nil {
		r.Recorded, _ = readAddress(in)
	}
	return r, nil
}

func (n *Net) answerAnnouncement(ctx context.Context, s *stream) {
	defer func() { _ = s.Close() }()
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	_ = s.SetDeadline(time.Now().Add(handshakeTime))
	in, server := bufio.NewReader(io.LimitReader(s, maxAnnouncement)), s.connection.Member
	address, err := readAddress(in)
	if err != nil {
		return
	}
	s.connection.Address = address
	rival := ""
	if n.copies.Admit(ctx, &s.connection) != nil {
		rival = n.rivalOf(server)
	}
	_, _ = io.WriteString(s, rival+"\n")
	proof := new(peerv1.AddressProof)
	if (protodelim.UnmarshalOptions{MaxSize: maxAnnouncement}).UnmarshalFrom(in, proof) != nil {
		return
	}
	if n.Proved != nil && len(proof.Signature) > 0 {
		n.Proved(ctx, server, proof, s.ConnectionState().PeerCertificates)
	}
	_, _ = io.WriteString(s, n.RecordedAddress(server)+"\n")
}

func (n *Net) rivalOf(server string) string {
	for _, d := range n.Duplicates() {
		if d.Member == server {
			return d.Kept
		}
	}
	return ""
}

// readAddress drops what no address contains, because the result appears in alarms and in the
// commands that they suggest.
func readAddress(r *bufio.Reader) (string, error) {
	line, err := r.ReadString('\n')
	if err != nil {
		return "", err
	}
	return strings.Map(func(c rune) rune {
		if !strings.ContainsRune(addressCharacters, c) {
			return -1
		}
		return c
	}, line), nil
}

const addressCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_:[]"

// Duplicates returns the members of which two processes connect to this node.
func (n *Net) Duplicates() []copies.Duplicate { return n.copies.Duplicates() }

// Moves returns the members that wait at a new address.
func (n *Net) Moves() []copies.Move { return n.copies.Moves() }

// IsAt reports whether the connected process of a member has responded at an address.
func (n *Net) IsAt(server, address string) bool { return n.copies.IsAt(server, address) }
