package core

import (
	"context"
	"fmt"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/quota"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Settle stores many entities as if they had logged in by a method, and returns their ids.
func (c *Core) Settle(method string, entities int) ([]string, error) {
	view := func() *state.View { v, _ := state.From(c.cfg.FSM.State()); return v }
	m, _ := c.mounts.Of(view(), method)
	now, ids := time.Now(), make([]string, 0, entities)
	for len(ids) < entities {
		tx := view().Begin(true)
		for range min(900, entities-len(ids)) {
			name := fmt.Sprintf("user%d", len(ids))
			id, _, err := c.identities.AtLogin(tx, now, m, &engine.Login{Alias: name, Metadata: map[string]string{"team": "a"}})
			if err != nil {
				return nil, err
			}
			ids = append(ids, id)
		}
		if _, err := c.node.Propose(context.Background(), tx.Txn()); err != nil {
			return nil, err
		}
	}
	return ids, nil
}

// Known returns what is worked out of a namespace's groups, and of whom a token stands for. It is
// the same value as long as nothing is worked out anew.
func (c *Core) Known(namespace, token string) (groups, identity any) {
	v, _ := state.From(c.cfg.FSM.State())
	at, err := state.Within(v, namespace)
	if err != nil {
		return err, nil
	}
	groups, _ = c.identities.Groups(at.View())
	identity, _ = c.tokens.Caller(at.View(), c.tokenPath(token))
	return groups, identity
}

// Released stores an entity as the first release does when somebody logs in by a name that it has
// not seen before: names are one only if each byte is.
func (c *Core) Released(method, name string) (string, error) {
	v, _ := state.From(c.cfg.FSM.State())
	m, _ := c.mounts.Of(v, method)
	tx, id := v.Begin(true), state.NewID()
	alias := &peerv1.AliasRecord{Id: state.NewID(), Accessor: m.Accessor, Name: name}
	for _, path := range []string{"core/entity-names/entity_" + id, "core/alias-ids/" + alias.Id, "core/aliases/" + m.Accessor + "/" + name} {
		tx.Put(path, &engine.Record{Index: engine.Index{Owner: id}})
	}
	record := &peerv1.EntityRecord{Name: "entity_" + id, Aliases: []*peerv1.AliasRecord{alias}}
	if err := state.Write(tx, "core/entities/"+id, record, 0); err != nil {
		return "", err
	}
	_, err := c.node.Propose(context.Background(), tx.Txn())
	return id, err
}

// ReleasedQuota stores a quota as it is, without a look at it.
func (c *Core) ReleasedQuota(q *conclavev1.RateLimitQuota) error {
	v, _ := state.From(c.cfg.FSM.State())
	tx := v.Begin(true)
	if err := state.Write(tx, quota.Path, &peerv1.QuotaTable{RateLimits: []*conclavev1.RateLimitQuota{q}}, 0); err != nil {
		return err
	}
	_, err := c.node.Propose(context.Background(), tx.Txn())
	return err
}
