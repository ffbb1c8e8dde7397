package raftnet

import (
	"bufio"
	"context"
	"io"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// whereabouts is the protocol by which processes with the same identity are told apart. A client
// that only wants to know who listens at an address closes the stream after the introduction, which
// every version makes. Otherwise it sends its own peer address in a line. The response is a line
// with the address of the process that takes precedence over the client, or an empty line.
const (
	whereabouts = "whereabouts"
	maxAddress  = 300
)

// identify implements copies.Identify.
func (n *Net) identify(ctx context.Context, server string) (copies.Process, string, error) {
	s, err := n.dialRecorded(ctx, server)
	if err != nil {
		return copies.Process{}, "", err
	}
	_ = s.Close()
	return s.connection.Process, s.connection.Address, nil
}

// dialRecorded opens a stream that is not admitted.
func (n *Net) dialRecorded(ctx context.Context, server string) (*stream, error) {
	address := n.RecordedAddress(server)
	if address == "" {
		return nil, fault.New(fault.Unavailable, "the address of node %s is unknown", server)
	}
	return n.connect(ctx, server, prefix+whereabouts, address)
}

// Announce tells a member where this process listens. It returns the address of another process
// that the member takes for this node, or "".
func (n *Net) Announce(ctx context.Context, server, address string) (rival string, err error) {
	s, err := n.dialRecorded(ctx, server)
	if err != nil {
		return "", err
	}
	defer func() { _ = s.Close() }()
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	if _, err := io.WriteString(s, address+"\n"); err != nil {
		return "", err
	}
	return readAddress(s)
}

func (n *Net) answerAnnouncement(ctx context.Context, s *stream) {
	defer func() { _ = s.Close() }()
	defer context.AfterFunc(ctx, func() { _ = s.Close() })()
	_ = s.SetDeadline(time.Now().Add(handshakeTime))
	address, err := readAddress(s)
	if err != nil {
		return
	}
	s.connection.Address = address
	rival := ""
	if n.copies.Admit(ctx, &s.connection) != nil {
		rival = n.rivalOf(s.connection.Member)
	}
	_, _ = io.WriteString(s, rival+"\n")
}

func (n *Net) rivalOf(server string) string {
	for _, d := range n.Duplicates() {
		if d.Member == server {
			return d.Kept
		}
	}
	return ""
}

// readAddress drops what no address contains, because the result appears in alarms.
func readAddress(r io.Reader) (string, error) {
	line, err := bufio.NewReader(io.LimitReader(r, maxAddress)).ReadString('\n')
	return strings.Map(func(c rune) rune {
		if c <= ' ' || c > '~' {
			return -1
		}
		return c
	}, line), err
}

// Duplicates returns the members of which two processes connect to this node.
func (n *Net) Duplicates() []copies.Duplicate { return n.copies.Duplicates() }
