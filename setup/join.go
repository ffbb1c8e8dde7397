//go:build linux

package setup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/socket"
	"github.com/conclave-secrets/conclave/server"
)

func (s *setup) planJoin(ctx context.Context) ([]step, error) {
	if s.Seal != "" && s.Seal != noSeal {
		return nil, UsageError{errors.New("a node joins with the seals that the key holders approved; omit --seal, or specify --seal shares for none")}
	}
	text, err := s.AskSecret("Join token")
	if err != nil && err != io.EOF {
		return nil, err
	}
	token, err := member.ParseJoinToken(text)
	if err != nil {
		return nil, err
	}
	if s.Seal == noSeal && len(token.Seals) > 0 {
		s.warn("this node lacks the seal %s, so it raises an alarm; only other nodes and key shares unseal it", strings.Join(token.Seals, ", "))
		token.Seals = nil
	}
	verify := step{"verify the node " + token.Node, func(ctx context.Context) error { return s.verifyJoin(ctx, token.Seals) }}
	switch {
	case s.identity.Cluster == token.Cluster && s.identity.ID == token.Node:
		if filepath.IsAbs(s.Backup) && !exists(s.Backup) {
			s.warn("the node had already joined, so %s was not created; see 'conclave operator snapshot schedule set --help'", s.Backup)
		}
		return []step{verify}, s.checkSameAddress()
	case s.identity.Cluster != "":
		return nil, s.errMember()
	}
	if err := s.checkTPM(token.Seals); err != nil {
		return nil, fmt.Errorf("%w\nTo join without the cluster's seals, add --seal shares", err)
	}
	if err := s.askClusterBackup(token.Backup); err != nil {
		return nil, err
	}
	if err := errors.Join(s.askAddress(), member.CheckNodeID(token.Node), reachAny(ctx, token.Addresses)); err != nil {
		return nil, err
	}
	if err := s.askJoinedConsole(token.Console); err != nil {
		return nil, err
	}
	steps, err := s.planNode(ctx, token.Node, token.Seals)
	return append(steps, step{"join the cluster " + token.Cluster, func(ctx context.Context) error { return s.join(ctx, text) }}, verify), err
}

// askClusterBackup does not simply use the token's directory, because root would then create a path
// that an operator chose, perhaps below a file system that is not mounted yet.
func (s *setup) askClusterBackup(dir string) error {
	ready := dir == "" || s.managed() && dir == defaultBackups || !s.managed() && exists(dir)
	switch {
	case s.Backup != "":
	case ready:
		return nil
	case !s.AtTerminal():
		return fmt.Errorf("the leader saves snapshots to %q, so every node needs that directory; mount it if it is shared, and specify it with --backup. The token is unused", dir)
	}
	if err := s.askBackupWith(dir); err != nil {
		return err
	}
	if !ready && s.schedule.Directory != filepath.Clean(dir) {
		s.warn("the cluster saves snapshots to %q, which setup has not prepared; they may fail while this node leads", dir)
	}
	return nil
}

func reachAny(ctx context.Context, addresses []string) (problems error) {
	for _, address := range addresses {
		c, err := (&net.Dialer{Timeout: startPatience}).DialContext(ctx, "tcp", address)
		if err == nil {
			return c.Close()
		}
		problems = errors.Join(problems, err)
	}
	return fmt.Errorf("cannot reach the cluster, so the token is unused; open %s to this machine:\n%w", strings.Join(addresses, " or "), problems)
}

func (s *setup) join(ctx context.Context, token string) error {
	node, err := socket.Client(s.inDataDir(server.SetupSocket))
	if err != nil {
		return err
	}
	defer node.Close()
	if _, err := conclavev1.NewSetupClient(node).UseJoinToken(ctx, &conclavev1.UseJoinTokenRequest{Token: token}); err != nil {
		return client.FromStatus(err)
	}
	return s.loadState()
}

func (s *setup) verifyJoin(ctx context.Context, seals []string) error {
	err := s.awaitServing(ctx)
	if errors.Is(err, client.ErrUnavailable) { // the node's own message suggests recovering the quorum
		err = errNoLeader
	}
	peers := slices.DeleteFunc(server.Diagnose(ctx, s.configFile()), func(f server.Finding) bool { return f.Check != "peers" })
	for _, f := range peers {
		if f.Result == server.Failed && err != nil {
			err = fmt.Errorf("%w\n%s", err, f.Detail)
		} else if f.Result == server.Failed {
			s.warn("%s", f.Detail)
		}
	}
	if err != nil {
		_, peer, _ := net.SplitHostPort(s.node.Listen.Peer)
		_, gossip, _ := net.SplitHostPort(s.node.Listen.Gossip)
		return fmt.Errorf("%w\nThe node has joined, and serves once all nodes reach each other on the ports %s (TCP) and %s (TCP and UDP).\n"+
			"The others use the address %s; to change it, set advertise in %s, restart the node, and approve its move", err, peer, gossip, s.node.Advertise, s.configFile())
	}
	for _, name := range seals {
		if err := s.await(ctx, s.Wait, func() error { return s.checkSeal(ctx, name) }); err != nil {
			return fmt.Errorf("the node is serving, but its seal %s does not work (%w); see 'conclave operator seals check'", name, err)
		}
	}
	if len(peers) == 1 {
		s.warn("two nodes cannot yet survive the loss of one; join a third")
	}
	s.publishCA()
	s.verifyConsole(ctx)
	s.result.Summary = fmt.Sprintf("%s joined the cluster %s, and is serving.", s.identity.ID, s.identity.Cluster)
	return s.Report(s.result)
}

func (s *setup) checkSeal(ctx context.Context, name string) error {
	status, err := s.localStatus(ctx)
	if err != nil {
		return err
	}
	for _, h := range status.Seals {
		if h.Seal == name && h.Working {
			return nil
		} else if h.Seal == name {
			return errors.New(h.Problem)
		}
	}
	return errors.New("the cluster does not list it")
}
