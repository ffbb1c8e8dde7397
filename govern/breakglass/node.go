package breakglass

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// A node that was unsealed has had the root key, and with it all other keys and every secret.

func (f *search) addNode() {
	for _, kind := range []string{kindNode, kindKeyTerm, kindAuthority, kindRootKey} {
		f.add(f.spaces[0], kind, kind, f.scope.Node, "")
	}
}

// expel removes the node. Batch tokens are refused from now until there is a key term that it has
// not seen: it could forge them.
func (s *Store) expel(e *entry, table *cutoff.Table) error {
	table.LeastTerm = s.Terms.Term() + 1
	e.Shares, _ = e.tx.Open(state.OpenParams)
	if err := s.JoinRule.Suspend(e.tx, e.now, e.Scope.Node); err != nil {
		return err
	}
	if _, there := e.tx.Open(state.OpenMembers + e.Scope.Node); !there {
		return nil
	}
	return s.Members.Remove(e.tx, e.Scope.Node)
}

// replicates reports whether Raft still sends its log to a removed node, which could read new keys
// there.
func (s *Store) replicates(node string) bool {
	members := member.All(s.Host.State())
	return slices.ContainsFunc(s.Host.Node().Servers(), func(x cluster.Server) bool { return member.NodeID(x.ID) == node && members[x.ID] == nil })
}

// isExposed reports whether the order is for a node that could still read a new value.
func (s *Store) isExposed(e *entry) (bool, error) {
	if e.Scope.GetNode() == "" {
		return false, nil
	}
	table, err := cutoff.Load(e.tx)
	return s.replicates(e.Scope.Node) || s.Terms.Term() < table.LeastTerm, err
}

// replaceKey is hit for what a node has known.
func (s *Store) replaceKey(e *entry, t *target) (status, detail string, err error) {
	if s.replicates(e.Scope.Node) {
		return t.Shown.Status, "the node is leaving the cluster", nil
	}
	switch t.Shown.Kind {
	case kindKeyTerm:
		return s.replaceTerm(e, t)
	case kindAuthority:
		return s.replaceAuthority(e, t)
	case kindRootKey:
		if now, _ := e.tx.View.Open(state.OpenParams); bytes.Equal(now, e.Shares) {
			return order.Waiting, "the key holders must replace it: run 'conclave operator rekey start'", nil
		}
		return order.Done, "replaced", nil
	}
	member.ChangeGossipKey(e.tx) // the last one came with the entry that removed the node
	return order.Done, "removed, and the gossip key is replaced", nil
}

func (s *Store) replaceTerm(e *entry, t *target) (status, detail string, err error) {
	const moving = "records are being re-encrypted"
	if t.Shown.Status == order.Waiting {
		if outdated, _ := e.tx.View.Outdated(s.Terms.Term()); outdated > 0 {
			return order.Waiting, moving, nil
		}
		return order.Done, "all records are encrypted with a new key", nil
	}
	table, err := cutoff.Load(e.tx)
	if err != nil {
		return "", "", err
	}
	table.LeastTerm = s.Terms.Term() + 1
	return order.Waiting, moving, cmp.Or(table.Save(e.tx), s.Terms.Begin(e.tx, e.now, nil))
}

// replaceAuthority leaves the end of the old one to operators, who have to issue the certificates
// of all clients again first.
func (s *Store) replaceAuthority(e *entry, t *target) (status, detail string, err error) {
	const finish = "the previous CA is still trusted: reissue its certificates, then run 'conclave operator ca finish'"
	_, former, err := authority.Former(e.tx)
	switch {
	case former != nil && t.Shown.Status == order.Planned:
		return order.Planned, "the node also held the newest CA key: complete the current rotation with 'conclave operator ca finish', and a second rotation follows", nil
	case err != nil || former != nil:
		return t.Shown.Status, finish, err
	case t.Shown.Status == order.Waiting:
		return order.Done, "replaced", nil
	}
	_, _, err = s.Authority.Rotate(e.tx, e.now, authority.UsualOverlap)
	return order.Waiting, finish, err
}
